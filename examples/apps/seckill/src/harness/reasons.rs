//! The texts by which the report counts failed purchases.

use cache_lock::LockError;

use crate::sale::PurchaseError;
use crate::sale::inventory::InventoryError;

impl PurchaseError {
    /// Describes the error without the buyer and the elapsed time, so that equal failures can be
    /// counted together.
    #[must_use]
    pub fn reason(&self) -> String {
        match self {
            Self::Lock(LockError::Contended { .. }) => {
                "no lock: others held it until the timeout".to_owned()
            }
            Self::Lock(LockError::Backend { source, .. }) => format!("no lock: {source}"),
            Self::Lock(LockError::Lost { reason, .. }) => format!("the lock was lost: {reason}"),
            // The text names the leader, so it differs between groups.
            Self::Lock(LockError::GroupFailed { .. }) => "the buyer's group failed".to_owned(),
            Self::Lock(error) => error.to_string(),
            Self::Inventory(error) => error.reason(),
        }
    }
}

impl InventoryError {
    /// A short, stable description of the error. The driver's own message lists the whole topology,
    /// and its labels in arbitrary order.
    pub(crate) fn reason(&self) -> String {
        match self {
            #[cfg(feature = "mongodb")]
            Self::Database(error) => format!("MongoDB: {}", example_support::reason(error)),
            Self::Fence(_) => {
                "the fence refused the write: a newer holder has been there".to_owned()
            }
            Self::UnknownItem(_) => "the item is not there".to_owned(),
        }
    }
}
