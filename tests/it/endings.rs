//! Each form of call against each ending: what its caller gets, whether its body finishes, and when
//! the next holder gets the key. `docs/attribute.md` has the rules.

mod blocking;
mod forms;

use std::{pin::pin, sync::Arc, time::Duration};

use cache_lock::{LockError, LockOptions, LostReason, finish_bodies};
use futures_util::{FutureExt as _, future::join_all};
use tokio::time::{Instant, sleep, timeout};

use self::{
    Body::{Cut, Finished},
    Caller::{Left, Lost, NewTerm, Value},
    forms::{Form, Job},
};
use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
    timing::warm_manager,
};

simulated! {
    [memory, redis]: #[cfg(feature = "heavy")] each_form_ends_by_the_rules;
}

/// The lock is taken away, the call is dropped, or the manager shuts down, at this time.
const EVENT: Duration = ms(1500);
const WORK: Duration = ms(4000);
/// It outlasts the layer's bound, which is ten leases from the event.
const LONG_WORK: Duration = ms(15_000);
const MAX_HOLD: Duration = ms(2000);
const OPTIONS: LockOptions = PATIENT.expire(ms(1000));

/// The round trips, the drift of a lease, and the jitter of the next holder's retry.
const TOLERANCE: Duration = ms(130);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Loss,
    Drop,
    Shutdown,
    MaxHold,
    Disconnect,
    Bound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    Value,
    /// With the reason that belongs to the ending.
    Lost,
    NewTerm,
    Left,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Body {
    Finished,
    Cut,
}

/// The number is the millisecond at which the next holder gets the key.
type Cell = (Caller, Body, u64);

const ENDINGS: [Ending; 6] = [
    Ending::Loss,
    Ending::Drop,
    Ending::Shutdown,
    Ending::MaxHold,
    Ending::Disconnect,
    Ending::Bound,
];

#[rustfmt::skip]
const RULES: &[(&[Form], [Cell; 6])] = {
    use Form::*;
    &[
        //  a loss                   a drop                  a shutdown               `max_hold`               a disconnect            the layer's bound
        (&[Attribute, Run, Keys, Reentrant, Combine, Delay],
         [(Lost, Cut, 1500),       (Left, Cut, 2500),      (Lost, Cut, 2500),       (Lost, Cut, 3000),       (Left, Finished, 4000), (Left, Cut, 12_500)]),
        (&[Permits, Flight],
         [(Lost, Cut, 1500),       (Left, Cut, 1500),      (Lost, Cut, 1500),       (Lost, Cut, 2000),       (Left, Finished, 4000), (Left, Cut, 11_500)]),
        (&[Read, Cancel],
         [(Lost, Cut, 1500),       (Left, Cut, 1500),      (Lost, Cut, 1500),       (Lost, Cut, 2000),       (Left, Cut, 1500),      (Left, Cut, 1500)]),
        (&[Finish, Fleet],
         [(Lost, Cut, 1500),       (Left, Finished, 4000), (Lost, Cut, 2500),       (Lost, Cut, 3000),       (Left, Finished, 4000), (Left, Finished, 15_000)]),
        (&[OnLostFinish],
         [(Value, Finished, 1500), (Left, Cut, 2500),      (Value, Finished, 4000), (Value, Finished, 2000), (Left, Finished, 4000), (Left, Cut, 12_500)]),
        (&[Lead],
         [(NewTerm, Cut, 1500),    (Left, Cut, 2500),      (Lost, Cut, 2500),       (NewTerm, Cut, 3000),    (Left, Cut, 2500),      (Left, Cut, 2500)]),
        // A shutdown waits one attempt for a guard's holder.
        (&[Guard],
         [(Value, Finished, 1500), (Left, Cut, 1500),      (Value, Finished, 2500), (Value, Finished, 2000), (Left, Cut, 1500),      (Left, Cut, 1500)]),
    ]
};

#[cfg(feature = "heavy")]
async fn each_form_ends_by_the_rules(store: TestStore) {
    let mut cases = Vec::new();
    for (forms, row) in RULES {
        for (&ending, &expected) in ENDINGS.iter().zip(row) {
            for &form in *forms {
                let options = match ending {
                    Ending::MaxHold => OPTIONS.max_hold(MAX_HOLD),
                    _ => OPTIONS,
                };
                let work = if ending == Ending::Bound { LONG_WORK } else { WORK };
                let job = Job::new(warm_manager(&store).await, cases.len(), options, work);
                cases.push((form, ending, expected, job));
            }
        }
    }

    let next = warm_manager(&store).await;
    let wrong = join_all(cases.into_iter().map(async |(form, ending, expected, job)| {
        let started = Instant::now();
        let wait_for_key = async {
            job.started().await;
            if ending == Ending::Loss {
                sleep(EVENT).await;
                next.force_release(job.key()).await.expect("the store replies");
            }

            drop(next.acquire(job.key(), &PATIENT).await.expect("the key becomes free"));
            started.elapsed()
        };
        let (caller, free_at) = tokio::join!(biased; call(&job, form, ending), wait_for_key);

        // A body that has been cut off in name only would end by now.
        sleep(LONG_WORK).await;
        let body = if job.has_finished() { Finished } else { Cut };

        let is_right = (caller, body) == (expected.0, expected.1)
            && free_at.abs_diff(ms(expected.2)) <= TOLERANCE;
        (!is_right).then(|| {
            format!(
                "{form:?}, {ending:?}: {caller:?}, {body:?}, {free_at:?} instead of {expected:?}"
            )
        })
    }))
    .await;

    let wrong = Vec::from_iter(wrong.into_iter().flatten());
    assert!(wrong.is_empty(), "{wrong:#?}");
}

async fn call(job: &Arc<Job>, form: Form, ending: Ending) -> Caller {
    let call = Arc::clone(job).call(form);

    let result = match ending {
        Ending::Loss | Ending::MaxHold => Ok(call.await),
        Ending::Drop => timeout(EVENT, call).await,
        Ending::Disconnect | Ending::Bound => timeout(EVENT, finish_bodies(call)).await,
        Ending::Shutdown => {
            let shut_down = pin!(sleep(EVENT).then(|()| job.locks.shutdown()));
            Ok(tokio::join!(biased; call, shut_down).0)
        }
    };

    match result {
        Ok(Ok(())) if job.terms() > 1 => NewTerm,
        Ok(result) => ending.caller(result),
        Err(_) => Left,
    }
}

impl Ending {
    fn caller(self, result: Result<(), LockError>) -> Caller {
        match (self, result) {
            (_, Ok(())) => Value,
            (Self::Loss, Err(LockError::Lost { reason: LostReason::Gone, .. }))
            | (Self::Shutdown, Err(LockError::Lost { reason: LostReason::ShutDown, .. }))
            | (Self::MaxHold, Err(LockError::Lost { reason: LostReason::MaxHold, .. })) => Lost,
            (_, Err(error)) => panic!("{self:?}: {error:?}"),
        }
    }
}
