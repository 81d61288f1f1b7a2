//! G2 for random writes. Each one also runs on a copy of the collection, through the bare driver.
//!
//! `SEEDS=2000` runs more seeds.

use std::env;

use cache_lock::{FenceError, LockGuard};
use fastrand::Rng;
use mongodb::{
    Collection, IndexModel,
    bson::{Bson, Document, doc},
    error::{ErrorKind, Result, WriteFailure},
    options::{CollectionOptions, IndexOptions, ReturnDocument, WriteConcern},
};

use crate::{
    common::holders,
    property_inputs::{BOB, Context, Method, PATHS, Write, document},
    replica_set::ReplicaSet,
};

const WRITES_PER_SEED: usize = 10;

#[derive(Debug, PartialEq)]
enum Outcome {
    Written,
    Returned(Document),
    Missed,
    Stale,
    /// The server's error code.
    Refused(i32),
}

impl Outcome {
    fn of_match(has_matched: bool) -> Self {
        if has_matched { Self::Written } else { Self::Missed }
    }

    fn of_document(found: Option<Document>) -> Self {
        found.map_or(Self::Missed, |found| Self::Returned(without_id(found)))
    }

    fn of_error(error: FenceError) -> Self {
        match &error {
            FenceError::Stale { .. } => Self::Stale,
            FenceError::MongoDb(cause) => match &*cause.kind {
                ErrorKind::Command(refusal) => Self::Refused(refusal.code),
                ErrorKind::Write(WriteFailure::WriteError(refusal)) => Self::Refused(refusal.code),
                _ => panic!("{error}"),
            },
            _ => panic!("{error}"),
        }
    }
}

struct Trial {
    fenced: Collection<Document>,
    bare: Collection<Document>,
    path: &'static str,
    seed: usize,
}

#[tokio::test]
async fn stale_holder_changes_nothing_and_valid_holder_gets_what_the_driver_gives() -> Result<()> {
    let Some(server) = ReplicaSet::start().await else { return Ok(()) };
    let patient = doc! { "setParameter": 1, "maxTransactionLockRequestTimeoutMillis": 60_000 };
    server.admin(patient).await;

    let fenced = collection(&server, "fenced").await?;
    let bare = collection(&server, "bare").await?;
    let holders = holders().await;

    let seeds = env::var("SEEDS").map_or(64, |seeds| seeds.parse().expect("SEEDS is a number"));
    let mut outcomes = Vec::new();
    for (seed, path) in (0..seeds).zip(PATHS.iter().cycle()) {
        let trial = Trial { fenced: fenced.clone(), bare: bare.clone(), path, seed };
        let mut rng = Rng::with_seed(seed as u64);
        replace_all(&fenced, &[document("a", "ann"), document(BOB, "bob")]).await?;

        for _ in 0..WRITES_PER_SEED {
            let holder = &holders[rng.usize(..2)];
            outcomes.push(trial.check(holder, &Write::random(&mut rng)).await?);
        }
    }

    for expected in [Outcome::Written, Outcome::Missed, Outcome::Stale, Outcome::Refused(11000)] {
        assert!(outcomes.contains(&expected), "no write ended in {expected:?}");
    }
    Ok(())
}

impl Trial {
    async fn check(&self, holder: &LockGuard, write: &Write) -> Result<Outcome> {
        let token = holder.token().as_i64();
        let before = all(&self.fenced).await?;
        let case =
            format!("seed {}, {}, token {token}: {write:?} on {before:?}", self.seed, self.path);

        replace_all(&self.bare, &before).await?;
        let bob = before.get(1);
        // An upsert without `_id` gives Bob another one.
        let names_bob = bob.is_some_and(|bob| !write.has_id || bob.get("_id") == Some(&BOB.into()));

        let outcome = self.write_fenced(holder, write).await.unwrap_or_else(Outcome::of_error);
        let after = all(&self.fenced).await?;

        let fence = bob.and_then(|bob| value_at(bob, self.path)?.as_i64());
        if fence > Some(token) {
            assert_eq!(after, before, "{case}");
            assert!(!matches!(outcome, Outcome::Written | Outcome::Returned(_)), "{case}");
            assert_eq!(outcome == Outcome::Stale, names_bob, "{outcome:?}, {case}");
            return Ok(outcome);
        }

        let expected = self.write_bare(token, write).await.unwrap_or_else(Outcome::of_error);
        assert_eq!(outcome, expected, "{case}");

        // Even a miss raises the fence of the document that it names. So does the miss before a
        // refused upsert, unless its transaction is aborted.
        let is_refused_upsert = write.upsert
            && write.context != Context::Transaction
            && matches!(outcome, Outcome::Refused(_))
            && self.bare.find_one(write.filter.clone()).await?.is_none();
        let is_miss = outcome == Outcome::Missed || is_refused_upsert;
        if is_miss && names_bob && !lacks_place(&before[1], self.path) {
            let raise = doc! { "$set": { self.path: token } };
            self.bare.update_one(doc! { "user": "bob" }, raise).await?;
        }

        let comparable = |all: Vec<_>| Vec::from_iter(all.into_iter().map(without_id));
        assert_eq!(comparable(after), comparable(all(&self.bare).await?), "{case}");
        Ok(outcome)
    }

    async fn write_fenced(&self, holder: &LockGuard, write: &Write) -> Written {
        let fenced = holder.fenced(&self.fenced).field(self.path).unique_key(&["user"]);
        let fenced = fenced.upsert(write.upsert);
        let filter = write.filter.clone();
        let update = write.update.clone();

        // The collection and the session have the same methods, but no common trait.
        macro_rules! send {
            ($writer:expr) => {
                match write.method {
                    Method::Update => {
                        $writer.update_one(filter, update).await.map(Outcome::of_match)
                    }
                    Method::Delete => $writer.delete_one(filter).await.map(Outcome::of_match),
                    Method::FindAndUpdate => {
                        $writer.find_one_and_update(filter, update).await.map(Outcome::of_document)
                    }
                }
            };
        }

        let mut session = self.fenced.client().start_session().await?;
        match write.context {
            Context::Plain => return send!(fenced),
            Context::Session => return send!(fenced.session(&mut session)),
            Context::Transaction => session.start_transaction().await?,
        }

        // A stale write is committed too, so that any change that it has made shows.
        let written = send!(fenced.session(&mut session));
        match written {
            Err(FenceError::MongoDb(_)) => session.abort_transaction().await?,
            _ => session.commit_transaction().await?,
        }
        written
    }

    /// Sends the user's write, which also stores the token.
    async fn write_bare(&self, token: i64, write: &Write) -> Written {
        let filter = write.filter.clone();
        let mut update = write.update.clone();
        let mut set = update.get_document("$set").cloned().unwrap_or_default();
        set.insert(self.path, token);
        update.insert("$set", set);

        Ok(match write.method {
            Method::Update => {
                let updated = self.bare.update_one(filter, update).upsert(write.upsert).await?;
                Outcome::of_match(updated.matched_count > 0 || updated.upserted_id.is_some())
            }
            Method::FindAndUpdate => {
                let find = self.bare.find_one_and_update(filter, update).upsert(write.upsert);
                Outcome::of_document(find.return_document(ReturnDocument::After).await?)
            }
            Method::Delete => {
                Outcome::of_match(self.bare.delete_one(filter).await?.deleted_count > 0)
            }
        })
    }
}

type Written = std::result::Result<Outcome, FenceError>;

async fn collection(server: &ReplicaSet, name: &str) -> Result<Collection<Document>> {
    // A majority would make each write wait for the disk.
    let quick = CollectionOptions::builder().write_concern(WriteConcern::nodes(1)).build();
    let collection = server.client.database("property").collection_with_options(name, quick);

    let unique = IndexOptions::builder().unique(true).build();
    let by_user = IndexModel::builder().keys(doc! { "user": 1 }).options(unique);
    collection.create_index(by_user.build()).await?;

    Ok(collection)
}

async fn replace_all(collection: &Collection<Document>, documents: &[Document]) -> Result<()> {
    collection.delete_many(doc! {}).await?;
    collection.insert_many(documents).await?;
    Ok(())
}

/// Returns Ann's document, and then Bob's if it exists.
async fn all(collection: &Collection<Document>) -> Result<Vec<Document>> {
    let mut cursor = collection.find(doc! {}).sort(doc! { "user": 1 }).await?;

    let mut all = Vec::new();
    while cursor.advance().await? {
        all.push(cursor.deserialize_current()?);
    }
    Ok(all)
}

/// Removes an `_id` that the server has generated.
fn without_id(mut document: Document) -> Document {
    if document.get_object_id("_id").is_ok() {
        document.remove("_id");
    }
    document
}

fn value_at(document: &Document, path: &str) -> Option<Bson> {
    path.split('.').try_fold(Bson::from(document), |parent, name| match parent {
        Bson::Array(elements) => elements.get(name.parse::<usize>().ok()?).cloned(),
        parent => parent.as_document()?.get(name).cloned(),
    })
}

/// Whether the path lacks its parent, or leads behind the end of an array.
fn lacks_place(document: &Document, path: &str) -> bool {
    if path.rsplit_once('.').is_some_and(|(parent, _)| value_at(document, parent).is_none()) {
        return true;
    }

    let Some((array, _)) = path.split_once(".3") else { return false };
    document.get_array(array).is_ok_and(|elements| elements.len() <= 3)
}
