//! The collections in MongoDB.

use cache_lock::LockGuard;
use mongodb::bson::{Document, doc};
use mongodb::error::{Error, ErrorKind, WriteFailure};
use mongodb::options::IndexOptions;
use mongodb::{Collection, Database, IndexModel};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Result, Store, StoreError};
use crate::model::{Bed, Payment, PaymentState, Room, Student};

pub(crate) const DUPLICATE_KEY: i32 = 11000;

/// The collections in a database.
#[derive(Debug, Clone)]
pub struct MongoStore {
    rooms: Collection<Room>,
    students: Collection<Student>,
    payments: Collection<Payment>,
}

impl MongoStore {
    /// Opens the collections in `database` and creates their indexes. `database` must read from the
    /// primary and write to the majority.
    ///
    /// # Errors
    /// When an index cannot be created.
    pub async fn open(database: &Database) -> Result<Self> {
        let store = Self {
            rooms: database.collection("rooms"),
            students: database.collection("students"),
            payments: database.collection("payments"),
        };
        let unique = IndexOptions::builder().unique(true).build();
        let by_number = IndexModel::builder().keys(doc! { "number": 1 }).options(unique).build();
        store.rooms.create_index(by_number).await?;
        let by_student = IndexModel::builder().keys(doc! { "student": 1, "open": 1 }).build();
        store.payments.create_index(by_student).await?;
        Ok(store)
    }
}

fn room_number(number: u32) -> Document {
    doc! { "number": i64::from(number) }
}

/// A filter for the student's document with this holder's fencing token. A lower fence means a new
/// document: the student was expelled and enrolled again.
fn claimed(lock: &LockGuard, student: &str) -> Document {
    doc! { "_id": student, "fence": lock.token().as_i64() }
}

/// Inserts the documents that do not exist yet.
async fn insert_missing<T>(collection: &Collection<T>, documents: &[T]) -> Result<()>
where
    T: Serialize + Send + Sync,
{
    match collection.insert_many(documents).ordered(false).await {
        Err(error) if !is_duplicate_key(&error) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Whether a write failed only because of duplicate keys.
pub(crate) fn is_duplicate_key(error: &Error) -> bool {
    match error.kind.as_ref() {
        ErrorKind::Write(WriteFailure::WriteError(write)) => write.code == DUPLICATE_KEY,
        ErrorKind::InsertMany(many) => {
            many.write_concern_error.is_none()
                && many.write_errors.iter().flatten().all(|write| write.code == DUPLICATE_KEY)
        }
        ErrorKind::Command(command) => command.code == DUPLICATE_KEY,
        _ => false,
    }
}

pub(crate) async fn all<T>(
    collection: &Collection<T>,
    filter: Document,
) -> mongodb::error::Result<Vec<T>>
where
    T: DeserializeOwned + Send + Sync,
{
    let mut cursor = collection.find(filter).await?;
    let mut documents = Vec::new();
    while cursor.advance().await? {
        documents.push(cursor.deserialize_current()?);
    }
    Ok(documents)
}

impl Store for MongoStore {
    async fn add_rooms(&self, rooms: &[Room]) -> Result<()> {
        insert_missing(&self.rooms, rooms).await
    }

    async fn enrol(&self, students: &[Student]) -> Result<()> {
        insert_missing(&self.students, students).await
    }

    async fn expel(&self, student: &str) -> Result<bool> {
        let without_bed = doc! { "_id": student, "room": null };
        Ok(self.students.delete_one(without_bed).await?.deleted_count == 1)
    }

    async fn claim_room(&self, lock: &LockGuard, number: u32) -> Result<Option<Room>> {
        let rooms = lock.fenced(&self.rooms).unique_key(&["number"]);
        Ok(rooms.find_for_update(room_number(number)).await?)
    }

    async fn claim_student(&self, lock: &LockGuard, id: &str) -> Result<Option<Student>> {
        let students = lock.fenced(&self.students);
        Ok(students.find_for_update(doc! { "_id": id }).await?)
    }

    async fn confirm_student(&self, lock: &LockGuard, id: &str) -> Result<Option<Student>> {
        // Use a no-op write rather than a read, since a deposed primary may still serve a read with
        // a stale document.
        let students = lock.fenced(&self.students);
        Ok(students.find_for_update(claimed(lock, id)).await?)
    }

    async fn claim_payment(&self, lock: &LockGuard, key: &str) -> Result<Option<Payment>> {
        let payments = lock.fenced(&self.payments);
        Ok(payments.find_for_update(doc! { "_id": key }).await?)
    }

    async fn add_occupant(&self, lock: &LockGuard, number: u32, student: &str) -> Result<()> {
        let add = doc! { "$addToSet": { "occupants": student } };
        existing(
            lock.fenced(&self.rooms)
                .unique_key(&["number"])
                .update_one(room_number(number), add)
                .await?,
        )
    }

    async fn remove_occupant(&self, lock: &LockGuard, number: u32, student: &str) -> Result<()> {
        let remove = doc! { "$pull": { "occupants": student } };
        existing(
            lock.fenced(&self.rooms)
                .unique_key(&["number"])
                .update_one(room_number(number), remove)
                .await?,
        )
    }

    async fn assign(&self, lock: &LockGuard, student: &str, bed: Option<Bed<'_>>) -> Result<bool> {
        let bed = doc! { "$set": {
            "room": bed.map(|bed| i64::from(bed.room)),
            "payment": bed.map(|bed| bed.payment),
        } };
        Ok(lock.fenced(&self.students).update_one(claimed(lock, student), bed).await?)
    }

    async fn add_payment(&self, payment: &Payment) -> Result<bool> {
        match self.payments.insert_one(payment).await {
            Ok(_) => Ok(true),
            Err(error) if is_duplicate_key(&error) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn set_payment(
        &self,
        lock: &LockGuard,
        key: &str,
        state: PaymentState,
        open: bool,
    ) -> Result<()> {
        let state = doc! { "$set": { "state": state.name(), "open": open } };
        existing(lock.fenced(&self.payments).update_one(doc! { "_id": key }, state).await?)
    }

    async fn room(&self, number: u32) -> Result<Option<Room>> {
        Ok(self.rooms.find_one(room_number(number)).await?)
    }

    async fn payment(&self, key: &str) -> Result<Option<Payment>> {
        Ok(self.payments.find_one(doc! { "_id": key }).await?)
    }

    async fn open_payments(&self, student: Option<&str>) -> Result<Vec<Payment>> {
        let mut open = doc! { "open": true };
        if let Some(student) = student {
            open.insert("student", student);
        }
        Ok(all(&self.payments, open).await?)
    }

    async fn rooms(&self) -> Result<Vec<Room>> {
        let mut rooms = all(&self.rooms, doc! {}).await?;
        rooms.sort_by_key(|room| room.number);
        Ok(rooms)
    }

    async fn students(&self) -> Result<Vec<Student>> {
        Ok(all(&self.students, doc! {}).await?)
    }

    async fn payments(&self) -> Result<Vec<Payment>> {
        Ok(all(&self.payments, doc! {}).await?)
    }
}

fn existing(has_matched: bool) -> Result<()> {
    if has_matched { Ok(()) } else { Err(StoreError::Deleted) }
}
