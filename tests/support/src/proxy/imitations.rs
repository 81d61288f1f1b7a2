//! Proxies that imitate servers which the tests cannot start. Each has only the differences that
//! its comment lists.

use super::{Proxy, Verdict};
use crate::RedisServer;

const DRAGONFLY: &str = "
    local is_keyless = {TIME = true, PUBLISH = true, PUBSUB = true, SCAN = true}
    local is_declared = is_keyless[name]
    for _, declared in ipairs(KEYS) do
      is_declared = is_declared or declared == ...
    end
    if not is_declared then
      return {err = 'ERR script tried accessing undeclared key'}
    end
    local reply = real.pcall(name, ...)
    if name == 'TIME' then
      return {tonumber(reply[1]), tonumber(reply[2])}
    end
    return name == 'ZSCORE' and tonumber(reply) or reply";

const SERVERLESS: &str = "
    if name == 'TIME' then
      return {err = 'ERR This Redis command is not allowed from script'}
    elseif name == 'PUBLISH' then
      return {err = 'ERR Script attempted to access keys that do not hash to the same slot'}
    end
    return real.pcall(name, ...)";

const ENTERPRISE: &str = "
    if name == 'INFO' then
      return {err = 'ERR This Redis command is not allowed from script'}
    end
    return real.pcall(name, ...)";

const INFO_WITHOUT_LIMIT: &str =
    "return (redis.call('INFO', 'memory'):gsub('maxmemory:', 'other:'))";

impl Proxy {
    /// Imitates Redis Cloud and Azure Managed Redis. A script cannot call `INFO`, and the plain command
    /// does not report `maxmemory`.
    #[must_use]
    pub fn redis_enterprise(server: &RedisServer) -> Self {
        Self::with_rule(server.port(), |command, _| match command {
            [name, ..] if name == "INFO" => {
                Verdict::Instead(["EVAL", INFO_WITHOUT_LIMIT, "0"].map(String::from).into())
            }
            _ => intercept_calls(command, ENTERPRISE),
        })
    }

    /// Imitates Dragonfly. `HELLO` without arguments switches to RESP2. Scripts get numbers from
    /// `ZSCORE` and `TIME`, and may access only the keys that they declare.
    #[must_use]
    pub fn dragonfly(server: &RedisServer) -> Self {
        Self::with_rule(server.port(), |command, _| match command {
            [name] if name == "HELLO" => Verdict::Instead(vec![name.clone(), "2".to_owned()]),
            _ => intercept_calls(command, DRAGONFLY),
        })
    }

    /// Imitates ElastiCache Serverless, if `node` is a cluster of one shard. A script must declare
    /// a key, and cannot call `TIME` or `PUBLISH`.
    #[must_use]
    pub fn elasticache_serverless(node: &RedisServer) -> Self {
        Self::with_rule(node.port(), |command, _| match script_keys(command) {
            Some([]) => {
                Verdict::Refuse("ERR Lua scripts without any input keys are not supported.")
            }
            _ => intercept_calls(command, SERVERLESS),
        })
    }

    /// Imitates a proxy that does not report cluster mode, and replies `ERR CROSSSLOT` to a script
    /// whose keys have different hash tags.
    #[must_use]
    pub fn checking_slots(server: &RedisServer) -> Self {
        Self::with_rule(server.port(), |command, _| match script_keys(command) {
            Some([first, others @ ..]) if others.iter().any(|key| tag(key) != tag(first)) => {
                Verdict::Refuse("ERR CROSSSLOT Keys in request don't hash to the same slot")
            }
            _ => Verdict::Pass,
        })
    }
}

fn script_keys(command: &[String]) -> Option<&[String]> {
    match command {
        [name, _, count, rest @ ..] if name.starts_with("EVAL") => rest.get(..count.parse().ok()?),
        _ => None,
    }
}

fn tag(key: &str) -> &str {
    key.split_once('{').and_then(|(_, rest)| rest.split_once('}')).map_or(key, |(tag, _)| tag)
}

/// Passes each command of a script through `body`, a Lua function of `(name, ...)` in which `real`
/// is the server's `redis`.
fn intercept_calls(command: &[String], body: &str) -> Verdict {
    match command.first().map(String::as_str) {
        // This makes the client send the script's text, which the next arm can wrap.
        Some("EVALSHA") => Verdict::Refuse("NOSCRIPT No matching script."),
        Some("EVAL") => {
            let mut command = command.to_vec();
            command[1] = format!(
                "local real, redis = redis, {{}}
                 function redis.pcall(name, ...) {body} end
                 function redis.call(...)
                   local reply = redis.pcall(...)
                   return type(reply) == 'table' and reply.err and error(reply.err) or reply
                 end
                 {}",
                command[1]
            );
            Verdict::Instead(command)
        }
        _ => Verdict::Pass,
    }
}
