//! Starts an example on private servers.

use test_support::{MongoServer, RedisServer, Running};

pub(crate) fn start(program: &str, redis: &RedisServer, mongo: &MongoServer) -> Running {
    let redis = format!("REDIS_URL={}", redis.url());
    let mongo = format!("MONGODB_URI={}", mongo.uri());
    Running::start("env", &[&redis, &mongo, program])
}
