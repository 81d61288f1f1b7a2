//! Tests how keys are built, escaped and validated.

use super::*;
use crate::types::namespace::StoredKey;

fn key(text: &str) -> LockKey {
    LockKey::new(text)
}

#[test]
fn parts_are_escaped_and_prefixes_are_not() {
    let plain = key("sale#1 %").part("a:b%{c}\n\u{85}").part('x').part(true).part(-3);
    assert_eq!(plain.as_str(), "sale#1 %:a%3Ab%25%7Bc%7D%0A%C2%85:x:true:-3");
}

#[test]
#[cfg(all(feature = "uuid", feature = "bson-2", feature = "bson-3"))]
fn identifiers_are_written_in_lower_case_hexadecimal() {
    let uuid = key("id").part(uuid::Uuid::from_bytes([0xab; 16]));
    assert_eq!(uuid.as_str(), "id:abababab-abab-abab-abab-abababababab");

    let of_bson_2 = key("id").part(bson_2::oid::ObjectId::from_bytes([0xab; 12]));
    let of_bson_3 = key("id").part(bson_3::oid::ObjectId::from_bytes([0xab; 12]));
    assert_eq!(of_bson_2.as_str(), "id:abababababababababababab");
    assert_eq!(of_bson_3, of_bson_2);
}

#[test]
fn pointers_are_written_like_what_they_point_at() {
    let word = String::from("w");
    let key = key("p").part(&word).part(Box::new(1)).part(Arc::<str>::from("s"));
    assert_eq!(key.part(Cow::Borrowed("c")).part(Rc::new('r')).as_str(), "p:w:1:s:c:r");
}

/// Every pair of values, in templates of several separators, among them those that could be
/// mistaken for an escape, gives a key of its own.
/// The form that the docs of `LockKeyPart` show.
#[test]
fn lists_with_their_length_and_separators_have_distinct_keys() {
    struct List(Vec<&'static str>);

    impl LockKeyPart for List {
        fn write_part(&self, part: &mut PartWriter<'_>) {
            self.0.len().write_part(part);
            for element in &self.0 {
                ("", element).write_part(part);
            }
        }
    }

    let elements = ["", "1", "23", "12", "3", ":", "0"];
    let mut lists = vec![Vec::new()];
    lists.extend(elements.map(|one| vec![one]));
    lists.extend(elements.iter().flat_map(|one| elements.map(|other| vec![*one, other])));

    let mut keys = std::collections::HashSet::new();
    for first in &lists {
        for second in &lists {
            let key = LockKey::new("p").part(List(first.clone())).part(List(second.clone()));
            assert!(keys.insert(key), "{first:?}, {second:?}");
        }
    }
}

#[test]
fn keys_are_injective_within_a_template() {
    let values = [
        "", "a", "5", "%", "%%", "%25", "%35", "~", "~7E", "~25", "-", "a-", "-a", ":", "::",
        "%3A", "é", "%C3%A9", "{", "}", "2", "25", "null", "\0", "\n",
    ];
    for separator in [":", "-", "5", "%", "%25", "~", "é", "a", "2", "}{", "--"] {
        let mut seen = std::collections::HashMap::new();
        for a in values {
            for b in values {
                let mut key = KeyBuilder::new("p:");
                let key = key.value(a, separator).text(separator).value(b, "").finish();
                let clash = seen.insert(key.clone(), (a, b));
                assert_eq!(clash, None, "{:?} with {separator:?}: {:?}", (a, b), key);
            }
        }
    }
}

#[test]
fn the_template_and_the_parts_agree() {
    for (a, b) in [("a", "b"), ("a:b", "%"), ("", "{}")] {
        let mut template = KeyBuilder::new("p");
        let template = template.text(":").value(a, ":").text(":").value(b, "");
        assert_eq!(template.finish(), key("p").part(a).part(b));
    }
}

#[test]
fn a_key_is_its_text_however_it_was_put_together() {
    assert_eq!(key("room:7"), key("room").part(7));
    let fences = [key("a:b").part(1), key("a").part("b").part(1)].map(|key| fence_of(&key));
    assert_eq!(fences[0], fences[1]);
}

#[test]
fn the_prefix_is_the_declared_one_or_the_text_before_the_first_colon() {
    let expanded = KeyBuilder::new("shop:eu").text(":").value(&7, "").finish();
    for (key, prefix) in [
        (expanded, "shop:eu"),
        (KeyBuilder::new("shop:nightly").finish(), "shop:nightly"),
        (key("shop:eu").part("a").part(7), "shop:eu"),
        (key("shop:eu:a:7"), "shop"),
    ] {
        assert_eq!(key.prefix(), Some(prefix), "{key}");
    }

    assert_eq!(key("ann@example.com").prefix(), None);
}

#[test]
fn refused_keys() {
    assert_eq!(key("").validate(), Err(KeyProblem::Empty));
    assert_eq!(key(&"x".repeat(1024)).validate(), Ok(()));
    assert_eq!(key(&"x".repeat(1025)).validate(), Err(KeyProblem::TooLong { len: 1025 }));
    for braces in ["{", "}", "a{}b", "}{", "{}{a}", "a}b"] {
        assert_eq!(key(braces).validate(), Err(KeyProblem::Braces), "{braces}");
    }
    for tagged in ["{a}", "x{a}y", "{a}{}", "{a", "{{a}}"] {
        let expected = if tagged == "{a" { Err(KeyProblem::Braces) } else { Ok(()) };
        assert_eq!(key(tagged).validate(), expected, "{tagged}");
    }
    for reserved in ["{a}:b:fence", "{a}:b:waiting", "{a}:b:result"] {
        assert_eq!(key(reserved).validate(), Err(KeyProblem::Reserved), "{reserved}");
    }
}

#[test]
fn the_fence_lies_in_the_slot_of_the_lock_and_under_its_prefix() {
    for (lock, fence) in [
        (key("room").part(42), "room:{room:42}:fence"),
        (key("room:42"), "room:{room:42}:fence"),
        (key("shop:eu").part("a").part(1), "shop:eu:a:{shop:eu:a:1}:fence"),
        (key("job"), "job:{job}:fence"),
        (key("{eu}:room").part(42), "{eu}:room:42::fence"),
        (key("job:{job}"), "job:{job}::fence"),
    ] {
        assert_eq!(StoredKey::from(lock.as_str()).fence_key().to_string(), fence);
        assert_eq!(
            StoredKey::from(lock.as_str()).result_key().to_string(),
            fence.replace(":fence", ":result")
        );
        let slot_of_lock = hash_tag(lock.as_str()).unwrap_or(lock.as_str());
        assert_eq!(hash_tag(fence), Some(slot_of_lock));
    }
}

/// All keys of up to five of these pieces, the names of records beside those, and the names
/// beside them in turn.
#[cfg(feature = "heavy")]
#[test]
fn no_two_records_have_the_same_name() {
    let pieces = ["", "a", ":", "{", "}", "{a}", ":fence", ":result", ":waiting"];
    let mut keys = std::collections::BTreeSet::from([String::new()]);
    for _ in 0..5 {
        let longer = keys.iter().flat_map(|key| pieces.map(|piece| format!("{key}{piece}")));
        keys = longer.collect();
    }

    for _ in 0..2 {
        let lock_keys: Vec<_> = keys.iter().map(|text| key(text)).collect();
        keys.extend(lock_keys.iter().flat_map(records_beside));
    }

    let accepted = || keys.iter().map(|text| key(text)).filter(|key| key.validate().is_ok());
    assert!(accepted().count() > 10_000);

    let mut names = std::collections::HashMap::new();
    for key in accepted() {
        let own = [key.as_str().to_owned()];
        for name in own.into_iter().chain(records_beside(&key)) {
            assert_eq!(hash_tag(&name).unwrap_or(&name), slot(&key), "{name} of {key}");
            // As the rules `~prefix:*`, and `~key ~key:*` for a key that is nothing but a
            // prefix.
            for (end, _) in key.as_str().match_indices(':') {
                assert!(name.starts_with(&key.as_str()[..=end]), "{name} of {key}");
            }
            if !key.as_str().contains(':') && name != key.as_str() {
                assert!(name.starts_with(&format!("{key}:")), "{name} of {key}");
            }
            if let Some(other) = names.insert(name, key.clone()) {
                panic!("{key} and {other} share a record");
            }
        }
    }
}

fn fence_of(key: &LockKey) -> String {
    StoredKey::from(key.as_str()).fence_key().to_string()
}

fn records_beside(key: &LockKey) -> [String; 3] {
    let key = StoredKey::from(key.as_str());
    [key.fence_key(), key.waiting_key(), key.result_key()].map(|name| name.to_string())
}

/// What Redis Cluster hashes.
fn slot(key: &LockKey) -> &str {
    hash_tag(key.as_str()).unwrap_or(key.as_str())
}

#[test]
fn a_refused_key_does_not_flood_the_log() {
    assert_eq!(key(&"é".repeat(5000)).to_string().chars().count(), 81);
    assert_eq!(key(&"x".repeat(1024)).to_string().len(), 1024);
}
