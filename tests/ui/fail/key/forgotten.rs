#![deny(deprecated)]
#![allow(unused_variables)]
use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "room", timeout = "2s")]
async fn reserve(student: &Student, room: u32) -> Result<(), LockError> {
    Ok(())
}

struct Student;

fn main() {}
