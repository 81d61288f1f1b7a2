//! Loads a dump into the servers of a test. The tests of several examples include this file by its
//! path.

use std::fs;

use mongodb::bson::oid::ObjectId;
use mongodb::bson::{Bson, Document, doc};
use mongodb::{Client, Database};
use test_support::{MongoServer, RedisServer};

/// The releases that have dumps of booking, hostel and seckill.
pub(crate) const RELEASES: [&str; 3] = ["af5cf83", "07581bf", "7eca1ca"];

/// The data that a released example stored, restored to test servers.
pub(crate) struct Restored {
    /// Holds the dumped fences, so fencing tokens continue from the stored ones regardless of this
    /// machine's clock.
    pub(crate) redis: RedisServer,
    /// A database that no other test uses.
    pub(crate) database: Database,
}

impl Restored {
    pub(crate) async fn from_dump(release: &str, name: &str) -> Self {
        let client = Client::with_uri_str(MongoServer::start().uri()).await;
        let unused = format!("restored_{}", ObjectId::new());
        let database = client.expect("it is reachable").database(&unused);
        let redis = RedisServer::start();

        load(release, name, &database, &redis).await;
        Self { redis, database }
    }

    /// The documents of a collection as they are now, ordered by `_id`.
    pub(crate) async fn documents(&self, collection: &str) -> Vec<Document> {
        let collection = self.database.collection::<Document>(collection);
        let mut cursor = collection.find(doc! {}).sort(doc! { "_id": 1 }).await.expect("it reads");
        let mut documents = Vec::new();
        while cursor.advance().await.expect("it reads") {
            documents.push(cursor.deserialize_current().expect("it is a document"));
        }
        documents
    }

    pub(crate) async fn discard(self) {
        self.database.drop().await.expect("it writes");
    }
}

/// Writes a dump's documents and indexes to `database`, and its fences to `redis`.
pub(crate) async fn load(release: &str, name: &str, database: &Database, redis: &RedisServer) {
    let file = format!("{}/../support/dumps/{release}/{name}.jsonl", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(file).expect("the dump is there");
    let mut lines = text.lines().map(parse);
    let first = lines.next().expect("the dump is not empty");
    let dumped = first.get_str("database").expect("the first line names the database");

    for line in lines {
        let text = |field| line.get_str(field).expect("the line has this field");
        if let Ok(document) = line.get_document("document") {
            let collection = database.collection::<Document>(text("collection"));
            collection.insert_one(document).await.expect("it writes");
        } else if let Ok(index) = line.get_document("index") {
            let create = doc! { "createIndexes": text("collection"), "indexes": [index] };
            database.run_command(create).await.expect("it writes");
        } else {
            // The hostel's keys contain the name of its database.
            let key = text("key").replace(dumped, database.name());
            redis.command(&["SET", &key, text("value")]).expect("it writes");
        }
    }
}

fn parse(line: &str) -> Document {
    let json: serde_json::Value = serde_json::from_str(line).expect("the line is JSON");
    let bson = Bson::try_from(json).expect("the line is Extended JSON");
    bson.as_document().expect("the line is an object").clone()
}
