//! The checks that guess what the user means. Each can be wrong, so `allow(..)` turns it off.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guess {
    BorrowedTransaction,
    DroppedGuard,
    LazyReturn,
    LiteralKey,
    MapEntries,
    NewManager,
    WorkBeforeBox,
}

impl Guess {
    pub(crate) const ALL: [Self; 7] = [
        Self::BorrowedTransaction,
        Self::DroppedGuard,
        Self::LazyReturn,
        Self::LiteralKey,
        Self::MapEntries,
        Self::NewManager,
        Self::WorkBeforeBox,
    ];

    /// The name in `allow(..)`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::BorrowedTransaction => "borrowed_transaction",
            Self::DroppedGuard => "dropped_guard",
            Self::LazyReturn => "lazy_return",
            Self::LiteralKey => "literal_key",
            Self::MapEntries => "map_entries",
            Self::NewManager => "new_manager",
            Self::WorkBeforeBox => "work_before_box",
        }
    }

    /// The last sentence of the error. It says when the code may stay as it is.
    pub(crate) fn way_out(self) -> String {
        let condition = match self {
            Self::BorrowedTransaction => "If no database transaction outlives the call",
            Self::DroppedGuard => "If this `drop` is a function of your own",
            Self::LazyReturn => "If the value does no work that needs the lock",
            Self::LiteralKey => "To keep the present lock, with this text as it is",
            Self::MapEntries => "To keep the present locks, or if this is no map",
            Self::NewManager => "If you mean this",
            Self::WorkBeforeBox => "If nothing before the box needs the lock",
        };

        format!("{condition}, add `allow({})` to the attribute", self.name())
    }
}
