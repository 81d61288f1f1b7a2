//! Fenced writes to MongoDB, SQL and object stores.

mod balancer;
mod cancelled;
mod collection;
mod common;
mod deployments;
mod dropped;
mod elections;
mod failures;
mod field_types;
mod log;
mod methods;
mod objects;
mod property;
mod property_inputs;
mod recipe;
mod replica_set;
mod restricted;
mod rollback;
mod sale_elections;
mod sale_functions;
mod sale_processes;
mod shard_key;
mod sql;
mod stuck;
mod transactions;
