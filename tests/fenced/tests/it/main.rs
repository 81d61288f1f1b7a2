//! Fenced writes to MongoDB, SQL and object stores.

mod collection;
mod common;
mod objects;
mod recipe;
mod replica_set;
mod sql;
mod transactions;
