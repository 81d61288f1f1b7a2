//! The global options.

use cache_lock::{LockManager, LockManagerBuilder};
use clap::Args;

use crate::{error::Error, login::WithoutLogin};

#[cfg(feature = "tls")]
mod tls;

/// The variable in which `exec` passes its namespace to its command.
pub(crate) const OUTER_NAMESPACE: &str = "CACHE_LOCK_OUTER_NAMESPACE";

/// The options that all subcommands share.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Server {
    /// The server that stores the locks: redis://, rediss://, unix://, redis-sentinel://,
    /// redis-cluster:// or redis-quorum://
    #[arg(long, global = true, env = "REDIS_URL", hide_env_values = true, value_name = "URL")]
    pub(crate) redis: Option<String>,
    /// The namespace of the locks, as in the program's `LockManagerBuilder::namespace`
    #[arg(long, global = true, env = "CACHE_LOCK_NAMESPACE", value_name = "NAME", value_parser = WithoutLogin)]
    namespace: Option<String>,
    /// The namespace is from the command line, and not from the environment.
    #[arg(skip)]
    pub(crate) names_namespace: bool,
    /// Prints JSON, including errors
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// How many replicas must confirm a lock, so that it survives a failover to one of them
    #[arg(long, global = true, value_name = "NUMBER", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=100))]
    replicas: u32,
    #[cfg(feature = "tls")]
    #[command(flatten)]
    tls: tls::Options,
}

impl Server {
    /// A builder with the settings of the command line.
    pub(crate) fn builder(&self) -> Result<LockManagerBuilder, Error> {
        let builder = LockManager::builder().client_name("cache-lock").replicas(self.replicas);
        let builder = builder.namespace(self.namespace());

        #[cfg(feature = "tls")]
        let builder = match self.tls.config(self.url()?)? {
            Some(config) => builder.tls(config),
            None => builder,
        };
        Ok(builder)
    }

    /// The namespace of an enclosing `exec` is not inherited, because a command would then lock one
    /// key when it runs alone and another when it is nested.
    pub(crate) fn check_outer_namespace(&self) -> Result<(), Error> {
        match std::env::var(OUTER_NAMESPACE) {
            Ok(outer) if !self.names_namespace && self.namespace() != outer => {
                Err(Error::OuterNamespace { outer, own: self.namespace().to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Empty if there is none.
    pub(crate) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    /// Says where a lock was looked for, after a text that says that it was not found.
    pub(crate) fn place(&self) -> String {
        let namespace = self.namespace.as_ref().filter(|name| !name.is_empty());
        namespace.map_or_else(String::new, |name| format!(" in the namespace {name}"))
    }

    /// An empty variable counts as unset, since that is how a shell clears one for a single
    /// command.
    pub(crate) fn url(&self) -> Result<&str, Error> {
        self.redis.as_deref().filter(|url| !url.is_empty()).ok_or(Error::NoServer)
    }
}
