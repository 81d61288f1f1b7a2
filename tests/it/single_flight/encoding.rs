//! Values that survive a JSON round trip, and values that do not.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Debug,
    sync::atomic::{AtomicUsize, Ordering},
};

use cache_lock::{
    LockError, SingleFlight, SingleFlightError,
    single_flight::{Kind, Recorded},
};
use serde::{Deserialize, Serialize, Serializer};

use super::RECORDED;
use crate::common::{
    log::Log,
    store::{TestStore, on_each_store_but_quorum},
};

on_each_store_but_quorum!(
    value_that_json_keeps_is_recorded,
    #[cfg(feature = "heavy")]
    value_that_json_loses_is_computed_once_and_then_an_error
);

/// An empty list is left out, and is then missing when the value is read.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Receipt {
    note: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    items: Vec<u32>,
}

/// Two processes each request a value three times. Returns the number of computations, and the
/// results.
async fn round_trip<T>(
    store: &TestStore,
    options: SingleFlight<Recorded>,
    value: &T,
) -> (usize, Vec<Result<T, LockError>>)
where
    T: Clone + Debug + Send + Sync + 'static,
    Recorded: Kind<T>,
{
    let computed = AtomicUsize::new(0);
    let key = format!("{value:?}").replace(['{', '}'], "").chars().take(40).collect::<String>();
    let key = cache_lock::LockKey::new("value").part(std::any::type_name::<T>()).part(key);
    let mut values = Vec::new();
    for _ in 0..2 {
        let locks = store.manager().await;
        for _ in 0..3 {
            let compute = async || {
                computed.fetch_add(1, Ordering::SeqCst);
                Ok::<_, LockError>(value.clone())
            };
            let value = locks.single_flight(key.clone(), &options, compute).await;
            values.push(value.map_err(SingleFlightError::into_inner));
        }
    }
    (computed.into_inner(), values)
}

async fn is_kept<T>(store: &TestStore, value: T)
where
    T: Clone + Debug + PartialEq + Send + Sync + 'static,
    Recorded: Kind<T>,
{
    let (computed, values) = round_trip(store, RECORDED, &value).await;
    assert_eq!(computed, 1, "{value:?}");
    for received in values {
        assert_eq!(received.expect("no error"), value);
    }
}

/// Asserts that only the first call gets the value, unless the flight is repeatable.
async fn is_lost<T>(store: &TestStore, value: T)
where
    T: Clone + Debug + Send + Sync + 'static,
    Recorded: Kind<T>,
{
    let shown = format!("{value:?}");
    let is_same =
        |received: &Result<T, _>| received.as_ref().is_ok_and(|it| format!("{it:?}") == shown);

    let (computed, values) = round_trip(store, RECORDED, &value).await;
    assert!(computed == 1 && is_same(&values[0]), "{shown:.99}: {computed} computations");
    for later in &values[1..] {
        let Err(error) = later else { panic!("{shown:.99} was returned again") };
        assert!(error.may_have_taken_effect() && !error.is_retryable(), "{error}");

        // The remedy for a value of another type would repeat the work.
        let message = error.to_string();
        assert!(
            message.contains("could not be recorded") && !message.contains("`version`"),
            "{message}"
        );
    }

    // This is the remedy that the error names.
    let (computed, values) = round_trip(store, RECORDED.repeatable(), &value).await;
    assert!(computed == 6 && values.iter().all(is_same), "{shown:.99}: {computed} computations");
}

async fn value_that_json_keeps_is_recorded(store: TestStore) {
    is_kept(&store, Some(Some(1_u8))).await;
    is_kept(&store, None::<Option<u8>>).await;
    is_kept(&store, ()).await;
    is_kept(&store, (u128::MAX, i128::MIN, u64::MAX, i64::MIN)).await;
    is_kept(&store, ('\u{0}', "\u{2028}\"{}\u{7f}".to_owned())).await;
    is_kept(&store, vec![0_u8, 255]).await;
    is_kept(&store, Ok::<_, String>(vec![Some(true), None])).await;
    is_kept(&store, (0..100).map(|n| (n, n.to_string())).collect::<HashMap<i32, _>>()).await;
    is_kept(&store, BTreeMap::from([('a', 1), ('"', 2)])).await;
    is_kept(&store, (0..100).collect::<HashSet<i32>>()).await;
    is_kept(&store, std::time::Duration::from_nanos(1_000_000_001)).await;
    let negative = round_trip(&store, RECORDED, &-0.0_f64).await;
    assert_eq!(negative.0, 1);
    assert!(
        negative.1.iter().all(|it| it.as_ref().is_ok_and(|it| it.is_sign_negative())),
        "{negative:?}"
    );
    // Full-precision floats, whose last digit an inexact parser would lose.
    let mut bits = 0x0123_4567_89ab_cdef_u64;
    let mut doubles = vec![f64::MAX, f64::MIN_POSITIVE, 5e-324, 0.1 + 0.2];
    let mut floats = vec![f32::MAX, f32::MIN_POSITIVE, 1e-45, 0.1 + 0.2];
    for _ in 0..2000 {
        bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        doubles.push(f64::from_bits(bits));
        floats.push(f32::from_bits((bits >> 32) as u32));
    }
    doubles.retain(|number| number.is_finite());
    floats.retain(|number| number.is_finite());
    is_kept(&store, doubles).await;
    is_kept(&store, floats).await;
}

async fn value_that_json_loses_is_computed_once_and_then_an_error(store: TestStore) {
    is_lost(&store, Some(None::<u8>)).await;
    is_lost(&store, Some(())).await;
    is_lost(&store, vec![Some(None::<u8>), None]).await;
    is_lost(&store, f64::NAN).await;
    is_lost(&store, f32::INFINITY).await;
    is_lost(&store, Some(f64::NAN)).await;
    is_lost(&store, HashMap::from([("rate".to_owned(), Some(f64::NEG_INFINITY))])).await;
    is_lost(&store, BTreeMap::from([((1, 2), 3)])).await;
    is_lost(&store, Receipt { note: None, items: Vec::new() }).await;
    is_lost(&store, "x".repeat(1_100_000)).await;
}

#[tokio::test]
async fn log_does_not_quote_value_that_json_loses() {
    /// It is written as a string, or not at all, but is read as a number.
    #[derive(Clone, Deserialize)]
    struct Secret(u8);

    impl Serialize for Secret {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            match self.0 {
                0 => serializer.serialize_str("sk_live_1"),
                _ => Err(serde::ser::Error::custom("sk_live_1 is invalid")),
            }
        }
    }

    for secret in [Secret(0), Secret(1)] {
        let log = Log::record();
        let locks = TestStore::memory().manager().await;
        let compute = async || Ok::<_, !>(secret);
        locks.single_flight("secret", &RECORDED, compute).await.expect("no error");

        let warnings = log.matching(|record| record.field("key") == "secret");
        let warnings = format!("{warnings:?}");
        assert!(warnings.contains("it cannot be") && !warnings.contains("sk_live"), "{warnings}");
    }
}
