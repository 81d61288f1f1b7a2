//! No statement of a locked function runs without the lock. `../build` generates the cases.

#![cfg(test)]

mod compare;
mod effects;

// The bodies are odd on purpose, but none of them may get a warning from the attribute.
#[allow(unused, unreachable_pub, unused_qualifications, clippy::all)]
#[deny(deprecated)]
mod cases {
    include!(concat!(env!("OUT_DIR"), "/cases.rs"));
}
