//! Fenced writes to MongoDB, SQL and object stores.

mod balancer;
mod collection;
mod common;
mod deployments;
mod dropped;
mod failures;
mod log;
mod objects;
mod property;
mod property_inputs;
mod recipe;
mod replica_set;
mod sql;
mod transactions;
