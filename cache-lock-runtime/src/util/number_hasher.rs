//! A fast hasher of numbers that no user can choose: hashes, and serial numbers.

use std::hash::{BuildHasherDefault, Hasher};

pub(crate) type BuildNumberHasher = BuildHasherDefault<NumberHasher>;

#[derive(Default)]
pub(crate) struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write_u64(&mut self, number: u64) {
        // Serial numbers differ in their lowest bits, and a table looks at the highest, too (D.
        // Knuth, *The Art of Computer Programming*, volume 3, 6.4: Fibonacci hashing).
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(byte.into());
        }
    }
}
