//! URLs of each scheme.

use std::{
    fmt::{Debug, Write as _},
    mem,
    sync::Arc,
};

use tracing::{Event, field::Field};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt as _},
};

use super::{damage, for_seeds, mutated, pick};
use crate::{
    redis::{RedisSettings, Servers, Target},
    util::mutex::Mutex,
};

/// `*` stands for the password.
const URLS: &[&str] = &[
    "redis://:*@a.test",
    "redis://ann:*@[::1]:7000/3?protocol=resp2&sharded=true",
    "redis://:*@a.test?password=*&timeout=5",
    "unix:///run/redis.sock?pass=*",
    "redis+unix:///run/redis.sock?db=2&user=ann&pass=*",
    "unix:///run/redis.sock?protocol=resp3&pass=*&db=2",
    "redis-sentinel://:*@a.test?sentinelServiceName=main&sentinelPassword=*",
    "redis-sentinel://:*@a.test?sentinelPassword=*&sentinelServiceName=main",
    "redis-sentinel://:*@a.test/1?sentinelServiceName=main&node=b.test&sentinelPassword=*",
    "redis-sentinel://:*@a.test?sentinelServiceName=main&sentinelUsername=ann&sentinelPassword=*",
    "redis-cluster://ann:*@a.test:7000?node=b.test:7000&node=[::1]",
    "redis-quorum://:*@a.test/2?node=b.test&node=c.test:7000&restart_wait=1m30s",
];

const PASSWORD: &str = "hunter2";

#[derive(Clone, Default)]
struct Log(Arc<Mutex<String>>);

impl Layer<Registry> for Log {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        event.record(&mut |_: &Field, value: &dyn Debug| {
            let _ = write!(self.0.lock(), " {value:?}");
        });
    }
}

/// The error of a URL, or all names that later messages may show.
fn shown(url: &str) -> String {
    match Target::Url(url).parse(&RedisSettings::default()) {
        Err(error) => format!("{error} {error:?}"),
        Ok(Servers::Quorum(quorum)) => quorum.addresses.iter().map(|one| one.name()).collect(),
        Ok(Servers::Single(parsed)) => {
            let sentinels = parsed.sentinels.iter().flat_map(|all| all.addresses());
            let others = sentinels.chain(&parsed.seeds).map(|one| one.name());
            others.chain([parsed.endpoint.name.clone()]).collect()
        }
    }
}

/// After several mistakes, a password may look like any host name. So only the first must hide it.
#[cfg(feature = "heavy")]
#[test]
fn damaged_url_shows_no_password() {
    let log = Log::default();
    let _subscribed = tracing::subscriber::set_default(Registry::default().with(log.clone()));

    for_seeds(15_000, |random| {
        let valid = pick(random, URLS);
        let url = mutated(random, valid).replace('*', PASSWORD);

        let text = shown(&url) + &mem::take(&mut *log.0.lock());
        assert!(!text.contains(PASSWORD), "{url:?}: {text}");
    });

    for_seeds(2000, |random| {
        let valid = pick(random, URLS);
        damage(random, valid, |url| drop(shown(url)));
    });
    assert!(log.0.lock().contains("are ignored"), "the warnings are recorded");
}

#[test]
fn escaped_password_survives() {
    for_seeds(1000, |random| {
        let password = mutated(random, PASSWORD) + "x";
        let escaped = String::from_iter(password.bytes().map(|byte| format!("%{byte:02X}")));
        let url = pick(random, URLS).replace('*', &escaped);

        let address = match Target::Url(&url).parse(&RedisSettings::default()).expect(&url) {
            Servers::Single(parsed) => parsed.endpoint.address,
            Servers::Quorum(mut quorum) => quorum.addresses.remove(2),
        };
        assert_eq!(address.info.redis_settings().password(), Some(&*password), "{url}");
    });
}
