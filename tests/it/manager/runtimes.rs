//! One manager and the runtimes of its callers: several, none, blocked ones, paused ones, and ones
//! that end.

mod blocked;
mod ended_managers;
mod ends;
mod lending;
mod nested;
mod several;
mod without_io;

use tokio::runtime::{Builder, Runtime};

use crate::common::store::on_each_store_outside_of_tokio;

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

fn multi_thread() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime")
}
