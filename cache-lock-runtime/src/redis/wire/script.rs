//! The scripts.

use std::sync::LazyLock;

use redis::Script;

pub(super) static SCRIPTS: LazyLock<Scripts> = LazyLock::new(Scripts::new);

/// A script, known to the server by its SHA-1 once it has run there.
pub(super) struct LuaScript {
    pub(super) source: &'static str,
    pub(super) hash: String,
}

pub(super) struct Scripts {
    pub(super) acquire: LuaScript,
    pub(super) acquire_all: LuaScript,
    pub(super) acquire_batch: LuaScript,
    pub(super) share: LuaScript,
    pub(super) pass: LuaScript,
    pub(super) extend: LuaScript,
    pub(super) release: LuaScript,
    pub(super) release_all: LuaScript,
    pub(super) release_unmarked: LuaScript,
    pub(super) keep: LuaScript,
    pub(super) unkeep: LuaScript,
    pub(super) find: LuaScript,
    pub(super) force: LuaScript,
    pub(super) adopt: LuaScript,
    #[cfg(feature = "serde")]
    pub(super) record: LuaScript,
    #[cfg(feature = "serde")]
    pub(super) recorded: LuaScript,
}

macro_rules! script {
    ($($part:literal),+) => {
        LuaScript::new(concat!(include_str!("lua/codes.lua"), $(include_str!(concat!("lua/", $part, ".lua"))),+))
    };
}

impl Scripts {
    fn new() -> Self {
        Self {
            acquire: script!(
                "fence", "drop", "notify", "waiting", "mark", "shares", "bar", "busy", "request",
                "acquire"
            ),
            acquire_all: script!("drop", "fence", "acquire_all"),
            acquire_batch: script!(
                "drop",
                "notify",
                "fence",
                "waiting",
                "mark",
                "shares",
                "bar",
                "busy",
                "request",
                "acquire_batch"
            ),
            share: script!("notify", "waiting", "mark", "shares", "bar", "admit", "busy", "share"),
            pass: script!(
                "drop", "notify", "grant", "fence", "waiting", "mark", "shares", "bar", "busy",
                "request", "pass"
            ),
            extend: script!("shares", "extend"),
            release: script!(
                "drop", "notify", "grant", "shares", "bar", "admit", "leave", "release"
            ),
            release_all: script!(
                "drop",
                "notify",
                "grant",
                "shares",
                "bar",
                "admit",
                "leave",
                "release_all"
            ),
            release_unmarked: script!("release_unmarked"),
            keep: script!("keep"),
            unkeep: script!("drop", "notify", "grant", "unkeep"),
            find: script!("find"),
            force: script!("drop", "notify", "grant", "fence", "force"),
            adopt: script!("fence", "adopt"),
            #[cfg(feature = "serde")]
            record: script!("record"),
            #[cfg(feature = "serde")]
            recorded: script!("recorded"),
        }
    }
}

impl LuaScript {
    fn new(source: &'static str) -> Self {
        // Only the hash is used: `redis::Script` handles NOSCRIPT with SCRIPT LOAD and another EVALSHA, which fails again if the
        // scripts are flushed in between.
        Self { source, hash: Script::new(source).get_hash().to_owned() }
    }
}
