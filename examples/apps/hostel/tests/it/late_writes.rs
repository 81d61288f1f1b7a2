//! Each write of each call is dropped, applied without a reply, or applied late.

use std::sync::Arc;

use hostel::error::HostelError;
use hostel::hostel::Hostel;
use hostel::provider::MongoProvider;
use hostel::store::MongoStore;
use mongodb::Client;
use mongodb::bson::{Document, doc};
use test_support::{MongoServer, Trial, fail_each_write, leave_out};
use tokio::sync::Mutex;

use crate::house::{furnished, read_snapshot, room_of};

type MongoHostel = Hostel<MongoStore, MongoProvider>;

/// Ann's call. Room 1 has a single bed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Reserve,
    /// From room 1 to room 2.
    Move,
    Cancel,
}

/// Who gets Ann's lock after her call.
#[derive(Clone, Copy, Debug)]
enum Successor {
    Recovery,
    Retry,
}

impl Call {
    fn room_before(self) -> Option<u32> {
        (self != Self::Reserve).then_some(1)
    }

    fn room_after(self) -> Option<u32> {
        match self {
            Self::Reserve => Some(1),
            Self::Move => Some(2),
            Self::Cancel => None,
        }
    }

    async fn make(self, hostel: &MongoHostel) -> Result<(), HostelError> {
        match self {
            Self::Reserve => hostel.reserve("ann", 1, "new").await.map(drop),
            Self::Move => hostel.move_room("ann", 2, "new").await.map(drop),
            Self::Cancel => match hostel.cancel("ann").await {
                // The first attempt has cancelled it.
                Err(HostelError::NoBed) => Ok(()),
                outcome => outcome.map(drop),
            },
        }
    }
}

/// Databases that no trial is using. Emptying one is much faster than creating one.
type Unused = Arc<Mutex<Vec<String>>>;

async fn check_each_write(call: Call, successor: Successor) {
    let Some(mongo) = MongoServer::replica_set() else {
        return leave_out("retryable writes need mongod");
    };

    let unused = Unused::default();
    fail_each_write(&mongo, 8, |trial| {
        let unused = Arc::clone(&unused);

        async move {
            let name = unused.lock().await.pop();
            let name = name.unwrap_or_else(|| format!("hostel_{}", trial.number()));

            check(&trial, &emptied(&trial, &name).await, call, successor).await;
            unused.lock().await.push(name);
        }
    })
    .await;
}

async fn emptied(trial: &Trial, name: &str) -> MongoHostel {
    let client = Client::with_uri_str(trial.uri()).await.expect("the URI is valid");
    let database = client.database(name);
    for collection in ["rooms", "students", "payments", "provider"] {
        let documents = database.collection::<Document>(collection);
        documents.delete_many(doc! {}).await.expect("the server replies");
    }

    let store = MongoStore::open(&database).await.expect("the server replies");
    furnished(store, MongoProvider::new(&database)).await
}

async fn check(trial: &Trial, hostel: &MongoHostel, call: Call, successor: Successor) {
    if let Some(room) = call.room_before() {
        hostel.reserve("ann", room, "old").await.expect("it is free");
    }

    let mut outcome = trial.disturb(call.make(hostel)).await;
    match successor {
        Successor::Recovery => recover(hostel).await,
        Successor::Retry => outcome = call.make(hostel).await,
    }
    let rival = hostel.reserve("bob", 1, "rival").await;

    trial.deliver().await;
    recover(hostel).await;

    // This runs the audit.
    let room = room_of(hostel, "ann").await;
    match outcome {
        Ok(()) => assert_eq!(room, call.room_after()),
        Err(error) if error.leaves_open() => {}
        Err(error) => assert_eq!(room, call.room_before(), "after {error:?}"),
    }

    let occupant = if rival.is_ok() { "bob" } else { "ann" };
    assert_eq!(read_snapshot(hostel).await.rooms[0].occupants, [occupant], "{rival:?}");
}

async fn recover(hostel: &MongoHostel) {
    let recovery = hostel.recover().await.expect("the server replies");
    assert!(recovery.left.is_empty(), "{recovery:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reservation_and_recovery() {
    check_each_write(Call::Reserve, Successor::Recovery).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "part of the soak"]
async fn each_other_call_and_successor() {
    check_each_write(Call::Reserve, Successor::Retry).await;

    for call in [Call::Move, Call::Cancel] {
        check_each_write(call, Successor::Recovery).await;
        check_each_write(call, Successor::Retry).await;
    }
}
