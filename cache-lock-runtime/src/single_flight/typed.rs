//! The only part of a flight that knows the types of its value, its error and its computation.
//!
//! Each call has a closure of its own type, and rustc compiles all code that is generic over that
//! type again. So the protocol sees values as `dyn Any`. It cannot keep the closure as a `dyn` too,
//! since no call would then be `Send`. Instead it stops when this caller is to compute, and goes on
//! with the result.

use std::{
    ops::ControlFlow,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use super::{
    error::SingleFlightError,
    join::join,
    lead::{Computed, Outcome, Runner},
    options::{Failures, Kind, SingleFlight},
};
use crate::{
    api::hold::poll_into,
    engine::manager_core::Core,
    types::{error::LockError, fence::FencingToken, key::LockKey},
};

pub(super) async fn fly<T, E, K, P>(
    manager: &Arc<Core>,
    key: LockKey,
    options: &SingleFlight<K, P>,
    is_fenced: bool,
    compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
) -> Result<T, SingleFlightError<E>>
where
    T: Clone + Send + Sync + 'static,
    K: Kind<T>,
    P: Failures<E>,
{
    let request = options.request::<T, E>(is_fenced);
    let computation = match join(manager, key, &request).await {
        ControlFlow::Continue(computation) => computation,
        ControlFlow::Break(outcome) => return with_types::<T, E, P>(outcome, None),
    };

    let mut own_error = None;
    let computed = {
        let body = pin!(compute(computation.fencing_token()));
        let result = Computing { runner: computation.runner(), body }.await;
        without_types::<T, E, P>(result, &mut own_error)
    };

    let outcome = computation.finish(computed).await;
    with_types::<T, E, P>(outcome, own_error)
}

/// An error may borrow, so it stays in `own_error`.
fn without_types<T: Send + Sync + 'static, E, P: Failures<E>>(
    result: Result<Result<T, E>, LockError>,
    own_error: &mut Option<E>,
) -> Result<Computed, LockError> {
    match result {
        Ok(Ok(value)) => Ok(Ok(Arc::new(value))),
        Ok(Err(error)) => {
            let shared = P::share(&error);
            *own_error = Some(error);
            Ok(Err(shared))
        }
        Err(lost) => Err(lost),
    }
}

fn with_types<T: Clone + Send + Sync + 'static, E, P: Failures<E>>(
    outcome: Outcome,
    own_error: Option<E>,
) -> Result<T, SingleFlightError<E>> {
    match (outcome, own_error) {
        (Ok(value), _) => match value.downcast() {
            Ok(value) => Ok(Arc::unwrap_or_clone(value)),
            Err(_) => unreachable!("the value's type is part of the flight's ID"),
        },
        (Err(SingleFlightError::Lock(error)), _) => Err(SingleFlightError::Lock(error)),
        (Err(SingleFlightError::Compute(_)), Some(error)) => Err(SingleFlightError::Compute(error)),
        (Err(SingleFlightError::Compute(shared)), None) => match P::shared(shared) {
            Some(error) => Err(SingleFlightError::Compute(error)),
            None => unreachable!("a caller accepts only a shared error of its own type"),
        },
    }
}

struct Computing<'a, F> {
    runner: Runner<'a>,
    body: Pin<&'a mut F>,
}

impl<F: Future> Future for Computing<'_, F> {
    type Output = Result<F::Output, LockError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { runner, body } = self.get_mut();
        let mut value = None;

        let mut step = |context: &mut Context<'_>| poll_into(&mut value, body, context);
        if let Err(error) = runner.poll(&mut step, context) {
            return Poll::Ready(Err(error));
        }

        match value {
            Some(value) => Poll::Ready(Ok(value)),
            None => Poll::Pending,
        }
    }
}
