//! A manager in an exit hook, which runs after the thread's local variables were destroyed.

use std::{env, mem, process, sync::OnceLock};

use cache_lock::{LockManager, LockOptions};
use test_support::{LONG_LEASE, RedisServer, Running};

const OPTIONS: LockOptions = LockOptions::new().expire(LONG_LEASE).timeout(LONG_LEASE);

static LOCKS: OnceLock<LockManager> = OnceLock::new();

extern "C" fn hook() {
    let locks = LOCKS.get().expect("it is set").blocking();

    drop(locks.acquire("farewell", &OPTIONS).expect("it is free"));
    locks.shutdown().expect("the thread may block");
}

fn child(url: &str, ending: &str) {
    let locks = LOCKS.get_or_init(|| LockManager::builder().connect_lazy(url).expect("a URL"));
    mem::forget(locks.blocking().acquire("job", &OPTIONS).expect("it is free"));

    // SAFETY: `hook` is a function of this program, and does not call `exit`.
    assert_eq!(unsafe { libc::atexit(hook) }, 0);
    if ending == "exit" {
        process::exit(0);
    }
}

fn main() {
    let arguments = Vec::from_iter(env::args());
    if let [_, role, url, ending] = &arguments[..]
        && role == "--child"
    {
        return child(url, ending);
    }

    let server = RedisServer::start();
    for ending in ["return", "exit"] {
        let output = Running::start(&arguments[0], &["--child", &server.url(), ending]).finish();

        assert_eq!(output.code, Some(0), "{ending}: {output:?}");
        assert_eq!(server.cli(&["EXISTS", "job", "farewell"]), "0", "{ending}");
    }
}
