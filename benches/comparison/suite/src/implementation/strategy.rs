//! The strategies of the sale.

use serde::{Deserialize, Serialize};

/// How the sale makes a purchase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Strategy {
    /// `checkout.rs`.
    Locked,
    /// `hot_checkout.rs` without `fleet`.
    Combined,
    /// `hot_checkout.rs`.
    Fleet,
    /// Their rule as one conditional update for each buyer.
    LockFree,
    /// Their rule as one update for the waiting buyers of each process.
    LockFreeGrouped,
    /// `group_sale.rs`.
    Transaction,
    /// Its transaction for the waiting buyers of each process, without a lock.
    LockFreeTransaction,
    /// An update and an insert for those buyers, which is not safe.
    TwoWrites,
}

impl Strategy {
    pub(crate) const ALL: [Self; 8] = [
        Self::Fleet,
        Self::Combined,
        Self::LockFreeGrouped,
        Self::LockFree,
        Self::Locked,
        Self::Transaction,
        Self::LockFreeTransaction,
        Self::TwoWrites,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Locked => "under the lock",
            Self::Combined => "combined",
            Self::Fleet => "fleet",
            Self::LockFree => "lock-free",
            Self::LockFreeGrouped => "lock-free, grouped",
            Self::Transaction => "combined, fenced transaction",
            Self::LockFreeTransaction => "lock-free transaction",
            Self::TwoWrites => "two unsafe writes",
        }
    }

    pub(crate) fn takes_lock(self) -> bool {
        matches!(self, Self::Locked | Self::Combined | Self::Fleet | Self::Transaction)
    }

    pub(crate) fn has_orders_in_item(self) -> bool {
        !matches!(self, Self::Transaction | Self::LockFreeTransaction | Self::TwoWrites)
    }
}
