//! Runs tests on simulated time. See `docs/internals/simulation.md`.

use std::{env, pin::Pin, time::Duration};

use test_support::{
    LONG_LEASE, leave_out,
    simulation::{self, Network},
};
use tokio::{runtime::Builder, time::timeout};

pub(crate) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Runs a test in a simulation of its own. It fails if it takes so long that a [`LONG_LEASE`] could
/// expire.
pub(crate) fn simulate(test: impl Future<Output = ()>) {
    simulate_for(LONG_LEASE / 2, Box::pin(test));
}

/// Runs a test that fails after `limit`. It is not generic, so that tokio's `block_on` is compiled
/// once, and not for each test.
pub(crate) fn simulate_for(limit: Duration, test: Pin<Box<dyn Future<Output = ()> + '_>>) {
    if !simulation::IS_SUPPORTED {
        return leave_out("simulated time needs Linux");
    }

    let seed = env::var("SEED").map_or(0, |seed| seed.parse().expect("SEED is a number"));
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();

    runtime.expect("a runtime").block_on(async {
        let _network = Network::start(seed);
        let _clock = cache_lock::testing::simulate(seed, simulation::connect);

        timeout(limit, test).await.expect("the test does not hang");
    });
}

/// Makes a module `simulated` with the tests of a file that run on simulated time.
///
/// The functions after `alone:` take no argument, and start their own servers. The others take a
/// `TestStore`, and follow `each_store:`, `with_requests:` (not in memory), `without_quorum:`, or a
/// list such as `[memory, redis]:`. A semicolon ends each group. The attributes before a function's
/// name apply to its tests.
macro_rules! simulated {
    (@ alone $test:ident) => {
        #[test]
        fn $test() {
            crate::common::simulated::simulate(super::$test());
        }
    };
    (@ each_store $test:ident) => {
        crate::common::simulated::simulated!(@ [memory, redis, cluster, quorum] $test);
    };
    (@ with_requests $test:ident) => {
        crate::common::simulated::simulated!(@ [redis, cluster, quorum] $test);
    };
    (@ without_quorum $test:ident) => {
        crate::common::simulated::simulated!(@ [memory, redis, cluster] $test);
    };
    (@ [$($store:ident),+] $test:ident) => {
        mod $test {
            $(crate::common::store::if_selected! { $store: mod $store {
                use crate::common::{simulated::simulate, store::TestStore};

                #[test]
                fn test() {
                    simulate(async { super::super::super::$test(TestStore::$store()).await });
                }
            }})+
        }
    };
    ($($stores:tt: $($(#[$mark:meta])* $test:ident),+;)+) => {
        mod simulated {
            $($($(#[$mark])* crate::common::simulated::simulated!(@ $stores $test);)+)+
        }
    };
}
pub(crate) use simulated;
