//! Data that earlier releases stored can be read in full. See `examples/apps/support/dumps`.

use cache_lock::LockManager;
use hostel::audit::Snapshot;
use hostel::hostel::Hostel;
use hostel::model::Student;
use hostel::provider::MongoProvider;
use hostel::store::MongoStore;
use mongodb::bson::{Document, to_document};
use serde::Serialize;
use test_support::{MongoServer, Output};

use crate::command::{MONGODB, hostel, sound_reports};
use crate::restore::{RELEASES, Restored};

fn run_on(restored: &Restored, arguments: &[&str]) -> Output {
    let (redis, mongodb) = (restored.redis.url(), MongoServer::start().uri());
    let servers = ["--redis", &redis, "--mongodb", mongodb, "--database", restored.database.name()];
    hostel(&[arguments, &servers].concat())
}

async fn snapshot(restored: &Restored) -> Snapshot {
    let store = MongoStore::open(&restored.database).await.expect("it opens");
    Snapshot::read(&store, &MongoProvider::new(&restored.database)).await.expect("it reads")
}

fn documents<T: Serialize>(values: &[T]) -> Vec<Document> {
    values.iter().map(|value| to_document(value).expect("it is a document")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stored_document_is_read_with_all_of_its_fields() {
    for release in RELEASES {
        let restored = Restored::from_dump(release, "hostel").await;
        let snapshot = snapshot(&restored).await;
        for (collection, read) in [
            ("rooms", documents(&snapshot.rooms)),
            ("students", documents(&snapshot.students)),
            ("payments", documents(&snapshot.payments)),
            ("provider", documents(&snapshot.books)),
        ] {
            let stored = restored.documents(collection).await;
            assert!(!stored.is_empty(), "{release}: {collection}");
            assert_eq!(read.len(), stored.len(), "{release}: {collection}");
            for mut document in stored {
                // A room is identified by its number, and its `_id` was added by MongoDB.
                if collection == "rooms" {
                    document.remove("_id");
                }
                assert!(read.contains(&document), "{release}: {document} is not in {read:?}");
            }
        }
        restored.discard().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_crash_is_recovered_and_the_race_goes_on() {
    let _alone = MONGODB.lock().await;
    for release in RELEASES {
        let restored = Restored::from_dump(release, "hostel").await;
        let stored = snapshot(&restored).await;
        let crashed = run_on(&restored, &["check"]);
        assert!(crashed.stdout.contains(" is not settled\n"), "{release}: {crashed:?}");
        for command in ["recover", "check"] {
            let output = run_on(&restored, &[command]);
            assert_eq!(output.code, Some(0), "{release}: {output:?}");
        }
        let recovered = snapshot(&restored).await;
        for student in stored.students.iter().filter(|student| student.bed().is_some()) {
            let now = recovered.students.iter().find(|now| now.id == student.id);
            assert_eq!(now.and_then(|now| now.bed()), student.bed(), "{release}");
        }

        let race = ["--students", "30", "--rooms", "3", "--seed", "3", "--json"];
        assert_eq!(sound_reports(&run_on(&restored, &race)).len(), 1, "{release}");
        restored.discard().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_beds_are_cancelled_and_reserved_again_under_rising_fences() {
    for release in RELEASES {
        let restored = Restored::from_dump(release, "hostel").await;
        let stored = snapshot(&restored).await;
        let hostel = Hostel {
            name: restored.database.name().to_owned(),
            locks: LockManager::connect(&restored.redis.url()).await.expect("it connects"),
            store: MongoStore::open(&restored.database).await.expect("it opens"),
            provider: MongoProvider::new(&restored.database),
            steps: None,
        };
        hostel.recover().await.expect("it recovers");
        let residents: Vec<_> = stored.students.iter().filter(|s| s.bed().is_some()).collect();
        assert!(!residents.is_empty(), "{release}");
        for student in residents {
            let room = hostel.cancel(&student.id).await.expect("the student has a bed");
            let payment = format!("{}-again", student.id);
            hostel.reserve(&student.id, room, &payment).await.expect("the bed is free");

            let now = snapshot(&restored).await;
            let rose = |now: &Student| now.id == student.id && now.fence > student.fence;
            assert!(now.students.iter().any(rose), "{release}: {student:?}");
            let fence =
                |all: &Snapshot| all.rooms.iter().find(|r| r.number == room).map(|r| r.fence);
            assert!(fence(&now) > fence(&stored), "{release}: room {room}");
        }
        assert_eq!(snapshot(&restored).await.audit().violations, [""; 0], "{release}");
        restored.discard().await;
    }
}
