//! Names of earlier releases, which programs may still use.

#[cfg(feature = "redis")]
use super::manager::{LockManager, LockManagerBuilder};
/// The earlier name of [`ReleaseOutcome`](crate::ReleaseOutcome). A re-export, since no variant can
/// be imported through a type alias. rustc does not warn about the use of a deprecated re-export.
#[doc(hidden)]
pub use crate::protocol::messages::ReleaseOutcome as Released;
#[cfg(feature = "redis")]
use crate::types::error::LockError;

#[cfg(feature = "redis")]
impl LockManagerBuilder {
    /// The earlier name of [`connect_lazy`](Self::connect_lazy).
    ///
    /// # Errors
    /// The same as `connect_lazy`.
    #[doc(hidden)]
    #[deprecated(note = "use `connect_lazy`")]
    pub fn lazy(self, url: &str) -> Result<LockManager, LockError> {
        self.connect_lazy(url)
    }
}
