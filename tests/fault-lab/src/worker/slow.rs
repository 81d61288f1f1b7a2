//! A slow runtime, which polls a woken task only after a delay.
//!
//! A wrapper around each caller's task adds the delay. Tasks that hog the threads would not do:
//! tokio lets some woken tasks overtake them, and a single early poll looks like progress.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Poll, ready},
    time::Duration,
};

use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{Sleep, sleep},
};

use crate::clock;

/// Spawns the tasks that can be slowed down.
#[derive(Clone)]
pub(super) struct Tasks {
    runtime: Handle,
    slowdown: Arc<Slowdown>,
}

#[derive(Default)]
struct Slowdown {
    millis: AtomicU64,
    until: AtomicU64,
}

impl Tasks {
    pub(super) fn on(runtime: Handle) -> Self {
        Self { runtime, slowdown: Arc::default() }
    }

    pub(super) fn slow_down(&self, millis: u64, until: u64) {
        self.slowdown.millis.store(millis, Relaxed);
        self.slowdown.until.fetch_max(until, Relaxed);
    }

    pub(super) fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let slowdown = Arc::clone(&self.slowdown);
        self.runtime.spawn(async move {
            let mut task = pin!(task);
            let mut delay = pin!(None);

            poll_fn(|context| -> Poll<F::Output> {
                if delay.is_none() {
                    delay.set(slowdown.delay());
                }
                if let Some(delay) = delay.as_mut().as_pin_mut() {
                    ready!(delay.poll(context));
                }

                delay.set(None);
                task.as_mut().poll(context)
            })
            .await
        })
    }
}

impl Slowdown {
    fn delay(&self) -> Option<Sleep> {
        let is_slow = clock::now() < self.until.load(Relaxed);
        is_slow.then(|| sleep(Duration::from_millis(self.millis.load(Relaxed))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_poll_of_a_slow_task_is_delayed() {
        let tasks = Tasks::on(Handle::current());
        tasks.slow_down(30, u64::MAX);

        let task = tasks.spawn(async {
            let first = clock::now();
            tokio::task::yield_now().await;
            clock::now() - first
        });

        assert!(task.await.expect("it does not panic") >= clock::millis(30));
    }
}
