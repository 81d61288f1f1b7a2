//! A MongoDB transaction that ends on the server, however its call ends.

mod abort;
mod attempts;
mod cleanup;
mod explained;
mod load_balanced;

use mongodb::{
    ClientSession, Database,
    error::Error,
    options::{ReadPreference, WriteConcern},
};

pub use self::abort::Abort;
use self::{abort::Cause, attempts::Attempts, cleanup::SessionGuard};
use super::observed::{self, Observed};
use crate::{api::guard::LockGuard, util::clock::Instant};

impl LockGuard {
    /// Runs `body` in a MongoDB transaction, and commits it with the write concern `majority`.
    ///
    /// After a transient error, such as a write conflict or a failover, the body runs again, for up
    /// to 120 s. So it may borrow local values, but not change them. Pass the session to each
    /// operation, and begin with a [fenced](Self::fenced) write, which guards the whole
    /// transaction.
    ///
    /// ```
    /// use cache_lock::{FenceError, LockGuard};
    /// use mongodb::{Database, bson::{Document, doc}};
    ///
    /// async fn sell(lock: &LockGuard, db: &Database) -> Result<bool, FenceError> {
    ///     let items = db.collection::<Document>("items");
    ///     let orders = db.collection("orders");
    ///
    ///     lock.transaction(db, async |session| {
    ///         let item = doc! { "_id": 7, "stock": { "$gt": 0 } };
    ///         let take = doc! { "$inc": { "stock": -1 } };
    ///         let is_sold = lock.fenced(&items).session(session).update_one(item, take).await?;
    ///         if is_sold {
    ///             orders.insert_one(doc! { "item": 7 }).session(session).await?;
    ///         }
    ///         Ok(is_sold)
    ///     })
    ///     .await
    /// }
    /// ```
    ///
    /// If `?` follows the call, name the error type: `lock.transaction::<_, MyError>(..).await?`.
    ///
    /// # Errors
    /// The body's error, which aborts the transaction; see [`Abort`]. Any error of the driver is
    /// converted to `E`. If a commit fails, the transaction may have taken effect.
    ///
    /// Once the lock is known to be lost, a transaction is committed only if a fenced write under this
    /// guard has found or inserted its document. Otherwise the call fails with `NoSuchTransaction`.
    ///
    /// Any failed operation aborts the transaction, even if the body ignores its error, such as a
    /// duplicate key. After five such attempts in a row, the call fails with `NoSuchTransaction`.
    ///
    /// # Cancel safety
    /// If the call is dropped, a task ends the transaction on the server, so that it does not block
    /// the next holder. A transaction whose commit was already sent may still take effect.
    /// [`drain`](crate::LockManager::drain) and [`shutdown`](crate::LockManager::shutdown) wait for
    /// that task, which needs the caller's runtime and a free connection in the driver's pool.
    ///
    /// With `loadBalanced=true`, the body must not cancel a request itself, and each query's results
    /// must fit into its first batch. Otherwise the driver can give later queries the wrong reply.
    pub async fn transaction<T, E>(
        &self,
        db: &Database,
        body: impl AsyncFnOnce(&mut ClientSession) -> Result<T, Abort<E>>
        + for<'s> SendBody<&'s mut ClientSession, Result<T, Abort<E>>>
        + Clone
        + Send,
    ) -> Result<T, E>
    where
        T: Send,
        E: From<Error> + Send,
    {
        let mut write_concern = WriteConcern::majority();
        write_concern.w_timeout = db.client().write_concern().and_then(|concern| concern.w_timeout);

        let mut guard = SessionGuard::start(self, db).await?;
        let transaction = guard.session().start_transaction().write_concern(write_concern);
        let transaction = transaction.selection_criteria(ReadPreference::Primary.into());

        let context = (body, Attempts::default(), self);
        let retried = transaction.and_run(context, |session, (body, attempts, lock)| {
            Box::pin(async move {
                attempts.check()?;
                load_balanced::report_limits(session);

                // The box keeps `watch` from storing a large body several times.
                let running = Box::pin(body.clone().start(session));
                let (result, observed) = observed::watch(running).await;

                // Some drivers reveal a load balancer only after the first request.
                load_balanced::report_limits(session);

                end_attempt(result, observed, session, attempts, lock).await
            })
        });

        let value = retried.await??;
        guard.committed();
        Ok(value)
    }
}

/// Returns what the driver's `and_run` takes. It retries an outer error that is transient, and
/// commits an open transaction after `Ok`.
async fn end_attempt<T, E>(
    result: Result<T, Abort<E>>,
    observed: Observed,
    session: &mut ClientSession,
    attempts: &mut Attempts,
    lock: &LockGuard,
) -> Result<Result<T, E>, Error> {
    match result {
        Err(_) if observed.is_standalone => Err(explained::standalone()),
        // Nothing else would stop this commit after a newer holder's. The body may have committed.
        Ok(_)
            if !observed.has_match(lock)
                && !lock.lease().is_valid(Instant::now())
                && super::write_lock::is_open(session).await? =>
        {
            Err(explained::lost_without_fence(lock))
        }
        Ok(value) => {
            attempts.before_commit();
            Ok(Ok(value))
        }
        Err(Abort(Cause::Transient(error))) => {
            attempts.after_transient_error(&error);
            if attempts.is_lasting_conflict(&error) {
                let blocked = observed.failed_under.as_ref().unwrap_or(lock.key());
                explained::warn_of_lasting_conflict(lock, blocked);
            }
            Err(error)
        }
        Err(Abort(Cause::Final(error))) => {
            if observed.has_transient_error {
                explained::warn_of_hidden_error(lock);
            }

            // It fails only if the body has ended the transaction itself.
            let _ = session.abort_transaction().await;
            Ok(Err(error))
        }
    }
}

/// An async closure whose future is `Send`, which a bound on `AsyncFnOnce` cannot express.
#[expect(unnameable_types, reason = "every suitable closure implements it")]
pub trait SendBody<S, R> {
    /// The closure's future.
    type Future: Future<Output = R> + Send;

    /// Calls the closure.
    fn start(self, session: S) -> Self::Future;
}

impl<S, B: FnOnce(S) -> F, F: Future + Send> SendBody<S, F::Output> for B {
    type Future = F;

    fn start(self, session: S) -> F {
        self(session)
    }
}
