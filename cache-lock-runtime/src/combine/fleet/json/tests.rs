//! Puts each change of a type into each pair of nested shapes.

use std::{
    any::type_name,
    collections::{HashMap, HashSet},
};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Json, decode_whole, encode};

trait Sample: Json {
    fn sample() -> Self;
}

macro_rules! samples {
    ($($name:ident $(<$inner:ident>)? = $value:expr, $item:item)+) => {$(
        #[derive(Serialize, Deserialize)]
        $item

        impl $(<$inner: Sample>)? Sample for $name $(<$inner>)? {
            fn sample() -> Self {
                $value
            }
        }
    )+};
}

samples! {
    Old = Self { buyer: 7, count: 3 },
    struct Old { buyer: u32, #[serde(default)] count: u32 }

    Added = Self { buyer: 7, count: 3, size: 2 },
    struct Added { buyer: u32, count: u32, size: u32 }

    Renamed = Self { buyer: 7, units: 3 },
    struct Renamed { buyer: u32, units: u32 }

    Removed = Self { buyer: 7 },
    struct Removed { buyer: u32 }

    Varied = Self {
        map: (0..20).map(|number| (number.to_string(), 1.0 / f64::from(number + 3))).collect(),
        set: (0..20).collect(),
        floats: (0.1, -0.0, 1e300),
        absent: None,
        null: None,
    },
    struct Varied {
        map: HashMap<String, f64>,
        set: HashSet<u64>,
        floats: (f32, f64, f64),
        #[serde(default, skip_serializing_if = "Option::is_none")]
        absent: Option<u8>,
        null: Option<u8>,
    }

    Nested<T> = Self { list: vec![Some(T::sample())] },
    struct Nested<T> { list: Vec<Option<T>> }

    Flat<T> = Self { inner: T::sample() },
    struct Flat<T> { #[serde(flatten)] inner: T }

    External<T> = Self::Buy(T::sample()),
    enum External<T> { Buy(T) }

    Internal<T> = Self::Buy { order: T::sample() },
    #[serde(tag = "kind")]
    enum Internal<T> { Buy { order: T } }

    Adjacent<T> = Self::Buy(T::sample()),
    #[serde(tag = "type", content = "value")]
    enum Adjacent<T> { Buy(T) }

    Untagged<T> = Self::Buy(T::sample()),
    #[serde(untagged)]
    enum Untagged<T> { Buy(T) }
}

fn check<Member: Sample, Leader: Json>(is_combined: bool) {
    let line = encode(&Member::sample()).expect("it survives a round trip");
    let shape = type_name::<Member>();

    assert!(serde_json::from_str::<Leader>(&line).is_ok(), "serde alone accepts {shape}");
    assert_eq!(decode_whole::<Leader>(line.as_bytes()).is_some(), is_combined, "{shape}");
}

macro_rules! check_shapes {
    ($($shape:ident),+) => { check_shapes!(@ [$($shape),+] [$($shape),+]) };
    (@ [$($outer:ident),+] $all:tt) => { $(check_shapes!(@ $outer $all);)+ };
    (@ $outer:ident [$($inner:ident),+]) => {$(
        check::<$outer<$inner<Old>>, $outer<$inner<Old>>>(true);
        check::<$outer<$inner<Varied>>, $outer<$inner<Varied>>>(true);

        check::<$outer<$inner<Added>>, $outer<$inner<Old>>>(false);
        check::<$outer<$inner<Renamed>>, $outer<$inner<Old>>>(false);
        check::<$outer<$inner<Removed>>, $outer<$inner<Old>>>(false);
    )+};
}

#[test]
fn only_items_with_the_same_fields_are_combined() {
    check_shapes!(Nested, Flat, External, Internal, Adjacent, Untagged);
}

/// A line break would split the items of one call into those of two.
#[test]
fn raw_value_is_sent_only_if_it_is_one_line() {
    let raw = |text: &str| RawValue::from_string(text.to_owned()).expect("it is JSON");

    assert_eq!(encode(&raw("[1, 2]")).as_deref(), Ok("[1, 2]"));
    assert!(encode(&raw("[1,\n2]")).is_err());
}
