//! The arguments that the values of `on_drop` exclude.

use super::{Args, OrElse};
use crate::{advice::OR_ELSE_PATH, errors::Errors};

impl Args {
    pub(super) fn check_on_drop(&self, errors: &mut Errors) {
        if let Some(delay) = self.delay_on_drop.filter(|_| self.is_shared()) {
            let message = "only an exclusive lock has a delay; to keep a reader or a permit until the body's last request has ended, write `on_drop = \"finish\"`, and otherwise remove `on_drop`";
            errors.at(delay, message);
        }

        if self.finish_on_drop.is_none() {
            return;
        }
        if let Some(OrElse::Closure(closure)) = &self.or_else {
            let message = format!(
                "with `on_drop = \"finish\"`, the arguments move into a task, so `or_else` cannot be a closure; {OR_ELSE_PATH}"
            );
            errors.on(closure, message);
        } else if let Some(when) = &self.when {
            let message = "`when` does not work with `on_drop = \"finish\"`, since the task needs a lock; test the condition before the call";
            errors.on(when, message);
        }
    }
}
