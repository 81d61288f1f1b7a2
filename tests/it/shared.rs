//! Read locks, permits and reentrant calls.

mod edges;
mod exclusion;
mod many_permits;
mod on_redis;
mod permits;
mod reentrant;
mod reentrant_escapes;
