//! Fenced writes to MongoDB, SQL and object stores.

mod collection;
mod common;
mod deployments;
mod dropped;
mod objects;
mod recipe;
mod replica_set;
mod sql;
mod transactions;
