//! Replica sets and sharded clusters. Their transactions last an hour, so the server never cleans
//! up one that a test has abandoned.

use std::time::Duration;

use mongodb::{
    Client,
    bson::{Document, doc},
};
use test_support::{MongoServer, free_port, leave_out};

use crate::{
    balancer,
    rollback::{Unreplicated, elect, wait_for_all_members},
};

pub(crate) struct Deployment {
    pub(crate) uri: String,
    /// A sharded cluster is also reachable through a load balancer.
    pub(crate) balanced_uri: Option<String>,
    /// The servers that store documents.
    pub(crate) members: Vec<MongoServer>,
    _others: Vec<MongoServer>,
}

pub(crate) fn mongod(options: &[&str]) -> Option<MongoServer> {
    if !MongoServer::has_mongod() {
        leave_out("transactions need mongod");
        return None;
    }

    let long_transactions = ["--setParameter", "transactionLifetimeLimitSeconds=3600"];
    let fail_points = ["--setParameter", "enableTestCommands=1"];
    Some(MongoServer::with(&[options, &long_transactions, &fail_points].concat()))
}

fn host(server: &MongoServer) -> String {
    format!("127.0.0.1:{}", server.port())
}

/// Connects to this server alone, even if it is a secondary.
pub(crate) async fn direct(server: &MongoServer) -> Client {
    let uri = format!("{}/?directConnection=true", server.uri());
    Client::with_uri_str(uri).await.expect("the URI is valid")
}

pub(crate) async fn admin(server: &MongoServer, command: Document) -> Document {
    let admin = direct(server).await.database("admin");
    admin.run_command(command).await.expect("the command succeeds")
}

impl Deployment {
    pub(crate) fn one_member() -> Option<Self> {
        let member = mongod(&["--replSet", "test"])?.initiated();
        Some(Self {
            uri: member.uri().to_owned(),
            balanced_uri: None,
            members: vec![member],
            _others: Vec::new(),
        })
    }

    /// Only a test's own command starts an election, so a busy machine cannot. The winner does not
    /// fetch the writes that it lacks, which are [rolled back](crate::rollback).
    pub(crate) async fn three_members() -> Option<Self> {
        let members = (0..3).map(|_| mongod(&["--replSet", "test"])).collect::<Option<Vec<_>>>()?;
        let hosts: Vec<_> = members.iter().map(host).collect();
        let listed: Vec<_> =
            (0..).zip(&hosts).map(|(id, host)| doc! { "_id": id, "host": host }).collect();
        let settings = doc! {
            "electionTimeoutMillis": 3_600_000,
            "heartbeatIntervalMillis": 500,
            "catchUpTimeoutMillis": 0,
            "catchUpTakeoverDelayMillis": -1,
        };
        let config = doc! { "_id": "test", "members": listed, "settings": settings };
        admin(&members[0], doc! { "replSetInitiate": config }).await;

        let first = direct(&members[0]).await;
        wait_for_all_members(&elect(&[first]).await).await;
        Some(Self {
            uri: format!("mongodb://{}", hosts.join(",")),
            balanced_uri: None,
            members,
            _others: Vec::new(),
        })
    }

    /// Starts two shards, with the items of the database `shop` on one and the orders on the other,
    /// so that a sale involves both.
    pub(crate) async fn two_shards() -> Option<Self> {
        let config = mongod(&["--configsvr", "--replSet", "config"])?.initiated();
        let balanced_port = free_port();
        let balanced_uri = Some(balancer::start(balanced_port).await);
        let router = MongoServer::with(&[
            "--configdb",
            &format!("config/{}", host(&config)),
            "--setParameter",
            &format!("loadBalancerPort={balanced_port}"),
            "--setParameter",
            "enableTestCommands=1",
        ]);

        let mut members = Vec::new();
        for name in ["a", "b"] {
            let shard = mongod(&["--shardsvr", "--replSet", name])?.initiated();
            admin(&router, doc! { "addShard": format!("{name}/{}", host(&shard)) }).await;
            members.push(shard);
        }
        for command in [
            doc! { "enableSharding": "shop", "primaryShard": "a" },
            doc! { "shardCollection": "shop.items", "key": { "_id": 1 } },
            doc! { "moveChunk": "shop.items", "find": { "_id": 0 }, "to": "b" },
        ] {
            admin(&router, command).await;
        }
        Some(Self {
            uri: router.uri().to_owned(),
            balanced_uri,
            members,
            _others: vec![router, config],
        })
    }

    /// From now on, only the primary of [`three_members`](Self::three_members) gets the writes.
    pub(crate) async fn stop_replication(&self) -> Unreplicated {
        let mut members = Vec::new();
        for member in &self.members {
            members.push(direct(member).await);
        }

        Unreplicated::begin(members).await
    }

    pub(crate) async fn open_transactions(&self) -> i64 {
        let mut open = 0;
        for member in &self.members {
            let status = admin(member, doc! { "serverStatus": 1 }).await;
            open += status
                .get_document("transactions")
                .and_then(|all| all.get_i64("currentOpen"))
                .expect("a count");
        }
        open
    }

    /// Waiting is needed because a commit on two shards finishes after its reply.
    pub(crate) async fn wait_until_none_is_open(&self) {
        while self.open_transactions().await > 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
