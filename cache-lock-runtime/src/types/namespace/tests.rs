use std::{
    collections::BTreeSet,
    hash::{BuildHasher, RandomState},
};

use super::*;

/// For the tests of a store, which have no namespace.
impl From<&str> for StoredKey {
    fn from(key: &str) -> Self {
        Namespace::default().qualify(&key.into())
    }
}

#[test]
fn keys_with_one_name_in_the_store_are_equal() {
    let inside = Namespace::new("shop").qualify(&"room:1".into());
    let outside = StoredKey::from("shop:room:1");
    assert_eq!((inside.key().as_str(), inside.as_str()), ("room:1", "shop:room:1"));

    let hasher = RandomState::new();
    assert_eq!(inside, outside);
    assert_eq!(hasher.hash_one(&inside), hasher.hash_one(&outside));
    assert_eq!(BTreeSet::from([inside, outside, "room:1".into()]).len(), 2);
}
