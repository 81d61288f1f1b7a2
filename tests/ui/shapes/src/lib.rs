//! No statement of a locked function runs without the lock. `../build` generates the cases.

#![cfg(test)]

mod compare;
mod effects;

// The bodies are odd on purpose.
#[allow(unused, unreachable_pub, unused_qualifications, clippy::all)]
mod cases {
    include!(concat!(env!("OUT_DIR"), "/cases.rs"));
}
