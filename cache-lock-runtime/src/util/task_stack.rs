//! A stack of values that are set while a future is polled, and that only its own task sees.
//!
//! A thread-local alone would not do: synchronous code inside such a poll may run a current-thread
//! runtime, whose tasks are then polled on the same thread.

use std::{cell::RefCell, thread::LocalKey};

use tokio::task::{self, Id};

pub(crate) struct TaskStack<T>(RefCell<Vec<(Option<Id>, T)>>);

impl<T> TaskStack<T> {
    pub(crate) const fn new() -> Self {
        Self(RefCell::new(Vec::new()))
    }
}

/// Pushes values, and pops them when the result is dropped. A thread that is exiting has no stack,
/// so they are ignored.
pub(crate) fn push<T>(
    stack: &'static LocalKey<TaskStack<T>>,
    values: impl IntoIterator<Item = T>,
) -> Pushed<T> {
    let task = task::try_id();
    let count = stack.try_with(|TaskStack(stack)| {
        let mut stack = stack.borrow_mut();
        let before = stack.len();
        stack.extend(values.into_iter().map(|value| (task, value)));
        stack.len() - before
    });

    Pushed { stack, count: count.unwrap_or(0) }
}

/// Reads the current task's values, from the innermost to the outermost.
pub(crate) fn read<T, R: Default>(
    stack: &'static LocalKey<TaskStack<T>>,
    read: impl FnOnce(&mut dyn Iterator<Item = &T>) -> R,
) -> R {
    let result = stack.try_with(|TaskStack(stack)| {
        let stack = stack.borrow();
        let task = task::try_id();
        read(&mut stack.iter().rev().filter(|(owner, _)| *owner == task).map(|(_, value)| value))
    });
    result.unwrap_or_default()
}

#[must_use]
pub(crate) struct Pushed<T: 'static> {
    stack: &'static LocalKey<TaskStack<T>>,
    count: usize,
}

impl<T> Drop for Pushed<T> {
    fn drop(&mut self) {
        for _ in 0..self.count {
            // The value is dropped after the borrow has ended.
            let _popped = self.stack.try_with(|TaskStack(stack)| stack.borrow_mut().pop());
        }
    }
}
