//! A lease while it is held: how it is renewed, how long it is valid, and how it is lost.

mod loss;
mod max_hold;
mod outage;
mod renewal;
mod validity;

use std::time::Duration;

use cache_lock::LockOptions;
use test_support::RedisServer;

use crate::common::store::PATIENT;

const EXPIRE: Duration = Duration::from_secs(2);
const RENEWED: LockOptions = PATIENT.expire(EXPIRE);

/// How many extensions the server has made.
fn extensions(server: &RedisServer) -> u64 {
    server.calls("pexpire")
}
