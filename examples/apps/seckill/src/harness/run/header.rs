//! The lines that a run prints before it starts.

use super::Run;
use crate::harness::cli::Options;
use crate::harness::server::{DATABASE_HINT, REDIS_HINT};

impl Run {
    /// Describes the sale and its servers.
    #[must_use]
    pub fn header(&self) -> String {
        let Options { buyers, items, stock, think, spread, processes, .. } = &self.options;

        let locks = match self.options.servers.redis() {
            Some(url) => match &self.redis_version {
                Some(version) => format!("Redis {version} at {url}"),
                None => format!("Redis at {url}"),
            },
            None => format!("in memory; {REDIS_HINT}"),
        };

        let inventory = match (self.options.servers.mongodb(), &self.mongodb) {
            (Some(url), Some(mongodb)) => {
                format!("MongoDB {}, database {}\n  at {url}", mongodb.version(), self.database())
            }
            _ => format!("in memory; {DATABASE_HINT}"),
        };

        let where_from = match processes {
            1 => "this process".to_owned(),
            number => format!("{number} processes"),
        };
        let when = if spread.is_zero() { String::new() } else { format!(" over {spread:?}") };

        format!(
            "Seckill: {buyers} buyers from {where_from}{when}, {items} x {stock} units, \
             think time: {think:?}\n\
             Locks: {locks}\n\
             Inventory: {inventory}\n"
        )
    }
}
