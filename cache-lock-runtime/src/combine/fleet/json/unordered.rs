//! Hashes JSON text so that the order within an array or an object does not matter.
//!
//! A leader does this under the lock and on the thread of the renewals, so it reads each byte once
//! and builds no values. The hash of an array or an object is the sum of those of its elements.

// The constants of FNV-1a.
const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0100_0000_01b3;

#[derive(Clone, Copy)]
enum Place {
    OutsideOfString,
    InString,
    AfterBackslash,
}

/// An array or an object that is being read.
#[derive(Clone, Copy)]
struct Level {
    /// The sum for its complete elements.
    sum: u64,
    /// The hash of the current element so far, which in an object begins with the name.
    element: u64,
}

impl Level {
    const EMPTY: Self = Self { sum: 0, element: BASIS };

    fn add(&mut self, input: u64) {
        self.element = (self.element ^ input).wrapping_mul(PRIME);
    }

    fn total(self) -> u64 {
        self.sum.wrapping_add(mix(self.element))
    }
}

/// The text must be valid JSON. White space counts, as does the spelling of a number.
pub(super) fn hash(json: &[u8]) -> u64 {
    let mut enclosing = Vec::new();
    let mut level = Level::EMPTY;
    let mut place = Place::OutsideOfString;

    for &byte in json {
        match (place, byte) {
            (Place::OutsideOfString, b'[' | b'{') => {
                level.add(byte as u64);
                enclosing.push(level);
                level = Level::EMPTY;
            }
            (Place::OutsideOfString, b',') => level = Level { sum: level.total(), element: BASIS },
            (Place::OutsideOfString, b']' | b'}') => {
                let inner = mix(level.total());
                level = enclosing.pop().unwrap_or(Level::EMPTY);
                level.add(inner);
            }
            _ => level.add(byte as u64),
        }

        place = match (place, byte) {
            (Place::OutsideOfString, b'"') | (Place::AfterBackslash, _) => Place::InString,
            (Place::InString, b'"') => Place::OutsideOfString,
            (Place::InString, b'\\') => Place::AfterBackslash,
            _ => place,
        };
    }

    level.total()
}

/// The finalizer of SplitMix64. Without it, changes in two elements could cancel out in their sum.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use fastrand::Rng;
    use serde_json::{Value, json};

    /// They have few letters, so that many texts differ in only one place.
    fn string(random: &mut Rng) -> String {
        let letters = ['a', ',', '"', '\\', '[', '}', ':'];
        let text: String =
            (0..random.usize(..3)).map(|_| letters[random.usize(..letters.len())]).collect();

        Value::from(text).to_string()
    }

    /// Returns a random text, and the same text with the elements of each level sorted.
    fn text(random: &mut Rng, depth: u32) -> [String; 2] {
        let scalar = match random.u8(..if depth == 0 { 2 } else { 6 }) {
            0 => string(random),
            1 => [json!(1), json!(2), json!(1.0), json!(null)][random.usize(..4)].to_string(),
            kind => return compound(random, depth, kind < 4),
        };

        [scalar.clone(), scalar]
    }

    fn compound(random: &mut Rng, depth: u32, is_object: bool) -> [String; 2] {
        let mut written = Vec::new();
        let mut sorted = Vec::new();
        for _ in 0..random.usize(..4) {
            let name = if is_object { string(random) + ":" } else { String::new() };
            let [value, sorted_value] = text(random, depth - 1);

            written.push(format!("{name}{value}"));
            sorted.push(format!("{name}{sorted_value}"));
        }
        sorted.sort();

        let (open, close) = if is_object { ('{', '}') } else { ('[', ']') };
        [written, sorted].map(|elements| format!("{open}{}{close}", elements.join(",")))
    }

    #[test]
    fn hashes_are_equal_only_if_the_sorted_texts_are() {
        let mut random = Rng::with_seed(0);
        let mut by_hash = HashMap::new();

        for _ in 0..20_000 {
            let [written, sorted] = text(&mut random, 3);
            let hash = super::hash(written.as_bytes());

            assert_eq!(hash, super::hash(sorted.as_bytes()), "{written}");
            assert_eq!(by_hash.entry(hash).or_insert_with(|| sorted.clone()), &sorted);
        }
    }
}
