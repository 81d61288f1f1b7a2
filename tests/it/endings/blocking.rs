//! The forms that block a thread, and so cannot run on the simulated clock. Nothing cuts their body off.
//! It waits at a gate, so that the order of events replaces the times.

#![cfg(feature = "heavy")]

use std::sync::mpsc;

use cache_lock::{LockError, LockManager, LockOptions, cache_lock, finish_bodies};
use test_support::eventually;
use tokio::{sync::oneshot, task::spawn_blocking};

use super::{
    Caller::{self, Left, Lost, Value},
    Ending,
};
use crate::common::{
    simulated::ms,
    store::{PATIENT, TestStore, on_store},
};

on_store!(memory: each_blocking_form_ends_by_the_rules);
on_store!(redis: each_blocking_form_ends_by_the_rules);

type Done = Result<(), LockError>;
type Work = Box<dyn FnOnce() + Send>;
type Form = fn(LockManager, LockOptions, Work) -> Done;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Free {
    BesideTheBody,
    AfterTheBody,
}

/// The caller's result, and that with `on_lost = "finish"`. The layer cannot see the thread, so it has
/// no bound for it.
const RULES: [(Ending, Caller, Caller, Free); 5] = [
    (Ending::Loss, Lost, Value, Free::BesideTheBody),
    (Ending::Drop, Left, Left, Free::AfterTheBody),
    (Ending::Shutdown, Value, Value, Free::AfterTheBody),
    (Ending::MaxHold, Lost, Value, Free::BesideTheBody),
    (Ending::Disconnect, Left, Left, Free::AfterTheBody),
];

#[cache_lock(prefix = "job", key = "", with = locks, options = options)]
fn plain(locks: LockManager, options: LockOptions, work: Work) -> Done {
    work();
    Ok(())
}

#[cache_lock(prefix = "job", key = "", on_lost = "finish", with = locks, options = options)]
fn plain_that_keeps_its_value(locks: LockManager, options: LockOptions, work: Work) -> Done {
    work();
    Ok(())
}

fn run(locks: LockManager, options: LockOptions, work: Work) -> Done {
    locks.blocking().run("job", &options, |_| work())
}

async fn each_blocking_form_ends_by_the_rules(store: TestStore) {
    for (ending, caller, with_finish, free) in RULES {
        let forms: [(Form, _); 3] =
            [(plain, caller), (run, caller), (plain_that_keeps_its_value, with_finish)];

        for (number, (form, expected)) in forms.into_iter().enumerate() {
            assert_eq!(
                end(&store, form, ending, free).await,
                expected,
                "form {number}, {ending:?}"
            );
        }
    }
}

async fn end(store: &TestStore, form: Form, ending: Ending, free: Free) -> Caller {
    let locks = store.manager().await;
    let next = store.manager().await;
    let options = match ending {
        Ending::MaxHold => PATIENT.expire(ms(1000)).max_hold(ms(1000)),
        _ => PATIENT,
    };

    let (start, started) = oneshot::channel();
    let (open, gate) = mpsc::channel();
    let (finish, finished) = oneshot::channel();
    let work: Work = Box::new(move || {
        start.send(()).expect("the test waits");
        gate.recv().expect("the gate opens");
        finish.send(()).expect("the test waits");
    });

    let of_call = locks.clone();
    let call = async move { spawn_blocking(move || form(of_call, options, work)).await };
    let call = match ending {
        Ending::Disconnect => tokio::spawn(finish_bodies(call)),
        _ => tokio::spawn(call),
    };
    started.await.expect("the body starts");

    match ending {
        Ending::Loss => drop(locks.force_release("job").await.expect("the store replies")),
        Ending::Shutdown => locks.shutdown().await,
        Ending::MaxHold => {}
        Ending::Drop | Ending::Disconnect | Ending::Bound => {
            call.abort();
            eventually("the caller has left", || call.is_finished()).await;
        }
    }

    match free {
        Free::BesideTheBody => drop(next.acquire("job", &PATIENT).await.expect("it is free")),
        Free::AfterTheBody => assert!(next.try_lock("job").await.expect("a reply").is_none()),
    }

    open.send(()).expect("the body waits");
    finished.await.expect("the body finishes");
    next.acquire("job", &PATIENT).await.expect("it is released").release().await.expect("a reply");

    call.await.map_or(Left, |result| ending.caller(result.expect("no panic")))
}
