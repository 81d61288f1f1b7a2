//! A manager in an exit hook, or in the destructor of a pthread key. Both run after the thread's local
//! variables were destroyed.

use std::{
    env,
    ffi::c_void,
    mem, process, ptr,
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    thread,
};

use cache_lock::{LockManager, LockOptions};
use test_support::{LONG_LEASE, RedisServer, Running};

const OPTIONS: LockOptions = LockOptions::new().expire(LONG_LEASE).timeout(LONG_LEASE);

static LOCKS: OnceLock<LockManager> = OnceLock::new();

extern "C" fn hook() {
    let locks = LOCKS.get().expect("it is set").blocking();

    drop(locks.acquire("farewell", &OPTIONS).expect("it is free"));
    locks.shutdown().expect("the thread may block");
}

static KEY: AtomicU32 = AtomicU32::new(0);

fn set_key() {
    // SAFETY: The key exists, and its destructor does not read the value.
    assert_eq!(unsafe { libc::pthread_setspecific(KEY.load(SeqCst) as _, ptr::dangling()) }, 0);
}

/// std destroys the thread's handle in the second round of destructors, so this waits for the third.
extern "C" fn destructor(_: *mut c_void) {
    static ROUNDS: AtomicU32 = AtomicU32::new(0);
    if ROUNDS.fetch_add(1, SeqCst) < 2 { set_key() } else { hook() }
}

fn call_hook_in_a_destructor() {
    let mut key = 0;
    // SAFETY: `key` is valid for a write.
    assert_eq!(unsafe { libc::pthread_key_create(&raw mut key, Some(destructor)) }, 0);
    KEY.store(key as _, SeqCst);
    set_key();
}

fn child(url: &str, ending: &str) {
    let locks = LOCKS.get_or_init(|| LockManager::builder().connect_lazy(url).expect("a URL"));
    mem::forget(locks.blocking().acquire("job", &OPTIONS).expect("it is free"));

    if ending == "thread" {
        return thread::spawn(call_hook_in_a_destructor).join().expect("no panic");
    }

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
    for ending in ["return", "exit", "thread"] {
        let output = Running::start(&arguments[0], &["--child", &server.url(), ending]).finish();

        assert_eq!(output.code, Some(0), "{ending}: {output:?}");
        assert_eq!(server.cli(&["EXISTS", "job", "farewell"]), "0", "{ending}");
    }
}
