//! The pass cases of the attribute, in edition 2021.

#[cfg(test)]
#[rustfmt::skip] // The crate `pass-2024` formats this module, in its own edition.
#[path = "../../pass.rs"]
mod cases;
