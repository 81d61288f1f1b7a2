//! Shows why a group has failed. Its buyers get only `GroupFailed`, so the report cannot tell.

use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Returns a subscriber that writes the warnings about groups to `writer`. The other warnings would
/// only repeat the report.
pub fn of_groups<W>(writer: W) -> impl SubscriberInitExt
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let groups = Targets::new().with_target("cache_lock_runtime::combine", Level::WARN);
    tracing_subscriber::registry().with(groups).with(fmt::layer().with_writer(writer))
}
