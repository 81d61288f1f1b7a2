//! Watches MongoDB. A process that cannot reach it must not hold a lock, since all others would wait.
//!
//! The check has its own client and thread, so it never queues behind a busy sale.

use std::{io, sync::LazyLock, thread, time::Duration};

use mongodb::{Client, bson::doc, options::ClientOptions};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const PING_TIMEOUT: Duration = Duration::from_secs(1);
const PING_INTERVAL: Duration = Duration::from_millis(200);
pub(crate) const FIRST_LIMIT: Duration = Duration::from_secs(2);

static IS_UP: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(true));

#[derive(Debug, thiserror::Error)]
#[error("this process cannot reach MongoDB")]
pub(crate) struct CutOff;

pub(crate) fn is_up() -> bool {
    *IS_UP.borrow()
}

/// Cancels `work` as soon as MongoDB is unreachable.
pub(crate) async fn while_up<F: Future>(work: F) -> Result<F::Output, CutOff> {
    let mut is_up = IS_UP.subscribe();

    tokio::select! {
        biased;
        _ = is_up.wait_for(|is_up| !is_up) => Err(CutOff),
        output = work => Ok(output),
    }
}

/// Like [`while_up`], but starts `$work` again if it has no reply within `$limit`, which it then
/// doubles. A single connection can go silent while the pings succeed, and the driver closes the
/// connection of a cancelled request.
macro_rules! repeat_if_silent {
    ($limit:ident, $work:expr) => {
        crate::health::while_up(async {
            loop {
                match tokio::time::timeout($limit, $work).await {
                    Ok(output) => return output,
                    Err(_) => $limit *= 2,
                }
            }
        })
    };
}
pub(crate) use repeat_if_silent;

pub(crate) fn start(options: ClientOptions, sale_client: Client) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

    let entered = runtime.enter();
    let own_client = Client::with_options(options).map_err(io::Error::other)?;
    drop(entered);

    thread::spawn(move || runtime.block_on(check(own_client, sale_client)));
    Ok(())
}

async fn check(own_client: Client, sale_client: Client) {
    loop {
        let was_up = is_up();
        // After an outage, the sale's client has to find the primary again too.
        let is_up = responds(&own_client).await && (was_up || responds(&sale_client).await);

        if is_up != was_up {
            IS_UP.send_replace(is_up);
            tracing::warn!("MongoDB is {}", if is_up { "reachable again" } else { "unreachable" });
        }

        sleep(PING_INTERVAL).await;
    }
}

/// A command goes to the primary, whatever read preference the URI has.
async fn responds(client: &Client) -> bool {
    let admin = client.database("admin");
    let reply = timeout(PING_TIMEOUT, admin.run_command(doc! { "ping": 1 })).await;

    matches!(reply, Ok(Ok(_)))
}
