use std::time::Duration;

use async_trait::async_trait;
use cache_lock::LockGuard;
use futures_util::TryStreamExt;
use mongodb::bson::{Bson, DateTime, Document, doc};
use mongodb::error::{ErrorKind, WriteFailure};
use mongodb::options::IndexOptions;
use mongodb::{Collection, Database, IndexModel};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;

use super::{Repository, RepositoryError, Result, SlotQuery};
use crate::domain::{Booking, Day, Email, NetworkMark, Role, Slot, SlotId, Title, User, UserId};

const DUPLICATE_KEY: i32 = 11000;

/// The timeout for an unreachable or unresponsive server, after which the request gets a 503. The
/// driver alone would wait for half a minute, or forever.
const LONGEST_OPERATION: Duration = Duration::from_secs(5);

/// Building an index takes far longer than a request if the collection is large or the disk is busy.
const LONGEST_INDEX_BUILD: Duration = Duration::from_mins(5);

/// Users and slots in MongoDB.
///
/// Ids are strings, so that a document reads in the shell as it does in a URL.
#[derive(Debug, Clone)]
pub struct MongoRepository {
    database: Database,
    users: Collection<UserDocument>,
    slots: Collection<SlotDocument>,
}

#[derive(Debug, Serialize, Deserialize)]
struct UserDocument {
    #[serde(rename = "_id")]
    id: String,
    email: String,
    password_hash: String,
    role: Role,
    /// Some stored accounts lack this field.
    #[serde(default)]
    networks: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SlotDocument {
    #[serde(rename = "_id")]
    id: String,
    title: String,
    day: String,
    starts: DateTime,
    ends: DateTime,
    booking: Option<BookingDocument>,
    /// The highest fencing token that has written this document.
    fence: i64,
}

#[derive(Debug, Serialize, Deserialize)]
struct BookingDocument {
    user: String,
    at: DateTime,
    token: i64,
}

impl MongoRepository {
    /// Opens the collections of a [`Mongo`](example_support::Mongo)'s database, and creates the
    /// indexes that the queries and the uniqueness of email addresses rely on.
    ///
    /// # Errors
    /// Those of the server.
    pub async fn open(database: Database) -> Result<Self> {
        let users = database.collection("users");
        let slots = database.collection("slots");
        let repository = Self { database, users, slots };

        // The ping detects a silent server without the long wait for the indexes.
        within(repository.database.run_command(doc! { "ping": 1 })).await?;

        let built = tokio::time::timeout(LONGEST_INDEX_BUILD, repository.create_indexes()).await;
        built.map_err(|_| RepositoryError::Silent)??;
        Ok(repository)
    }

    async fn create_indexes(&self) -> Result<()> {
        let unique = IndexOptions::builder().unique(true).build();
        let by_email = IndexModel::builder().keys(doc! { "email": 1 }).options(unique).build();
        self.users.create_index(by_email).await?;
        let indexes = [
            doc! { "day": 1, "starts": 1, "_id": 1 },
            doc! { "starts": 1, "_id": 1 },
            doc! { "booking.user": 1, "ends": 1 },
            // Free slots have no `booking.user`, so this index keeps them together, in order.
            doc! { "booking.user": 1, "starts": 1 },
        ];
        let indexes = indexes.map(|keys| IndexModel::builder().keys(keys).build());
        self.slots.create_indexes(indexes).await?;
        Ok(())
    }

    /// Removes the database, with all that is in it.
    ///
    /// # Errors
    /// Those of the server.
    pub async fn discard(&self) -> Result<()> {
        within(example_support::drop_collections(&self.database)).await?;
        Ok(())
    }

    /// The slots that match `filter`, in the order of their positions.
    async fn find_slots(&self, filter: Document, skip: usize, limit: usize) -> Result<Vec<Slot>> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let found = self.slots.find(filter).sort(doc! { "starts": 1, "_id": 1 });
        let found = found.skip(skip as u64).limit(limit);
        let documents: Vec<SlotDocument> =
            within(async { found.await?.try_collect().await }).await?;
        documents.into_iter().map(Slot::try_from).collect()
    }
}

/// Runs `operation` with the `LONGEST_OPERATION` timeout.
async fn within<T, E>(operation: impl IntoFuture<Output = Result<T, E>>) -> Result<T>
where
    RepositoryError: From<E>,
{
    match tokio::time::timeout(LONGEST_OPERATION, operation.into_future()).await {
        Ok(outcome) => Ok(outcome?),
        Err(_) => Err(RepositoryError::Silent),
    }
}

/// Whether the document was inserted; if not, one of its unique fields is taken.
fn inserted<T>(outcome: Result<T>) -> Result<bool> {
    match outcome {
        Ok(_) => Ok(true),
        Err(RepositoryError::Mongo(error)) if is_duplicate_key(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether a write failed only because of duplicate keys.
fn is_duplicate_key(error: &mongodb::error::Error) -> bool {
    match error.kind.as_ref() {
        ErrorKind::Write(WriteFailure::WriteError(write)) => write.code == DUPLICATE_KEY,
        ErrorKind::InsertMany(many) => {
            let mut writes = many.write_errors.iter().flatten();
            many.write_concern_error.is_none() && writes.all(|write| write.code == DUPLICATE_KEY)
        }
        _ => false,
    }
}

#[async_trait]
impl Repository for MongoRepository {
    async fn ping(&self) -> Result<()> {
        within(self.database.run_command(doc! { "ping": 1 })).await?;
        Ok(())
    }

    async fn insert_user(&self, user: &User) -> Result<bool> {
        inserted(within(self.users.insert_one(UserDocument::from(user))).await)
    }

    async fn user_by_email(&self, email: &Email) -> Result<Option<User>> {
        let found = within(self.users.find_one(doc! { "email": email.as_str() })).await?;
        found.map(User::try_from).transpose()
    }

    async fn user(&self, id: UserId) -> Result<Option<User>> {
        let found = within(self.users.find_one(doc! { "_id": id.to_string() })).await?;
        found.map(User::try_from).transpose()
    }

    async fn users(&self, ids: &[UserId]) -> Result<Vec<User>> {
        let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
        let found = self.users.find(doc! { "_id": { "$in": ids } });
        let documents: Vec<UserDocument> =
            within(async { found.await?.try_collect().await }).await?;
        documents.into_iter().map(User::try_from).collect()
    }

    async fn set_networks(&self, user: UserId, networks: &[NetworkMark]) -> Result<()> {
        let networks: Vec<_> = networks.iter().map(ToString::to_string).collect();
        let set = doc! { "$set": { "networks": networks } };
        within(self.users.update_one(doc! { "_id": user.to_string() }, set)).await?;
        Ok(())
    }

    async fn insert_slot(&self, slot: &Slot) -> Result<bool> {
        inserted(within(self.slots.insert_one(SlotDocument::from(slot))).await)
    }

    async fn insert_slots(&self, slots: &[Slot]) -> Result<()> {
        let insert = self.slots.insert_many(slots.iter().map(SlotDocument::from));
        // An ordered insert would stop at the first slot whose id is taken.
        inserted(within(insert.ordered(false)).await).map(drop)
    }

    async fn slot(&self, id: SlotId) -> Result<Option<Slot>> {
        let found = within(self.slots.find_one(doc! { "_id": id.to_string() })).await?;
        found.map(Slot::try_from).transpose()
    }

    async fn slots(&self, query: &SlotQuery) -> Result<Vec<Slot>> {
        let mut filter = Document::new();
        if let Some(day) = query.day {
            filter.insert("day", day.to_string());
        }
        if let Some((starts, id)) = query.after {
            let starts = date_time(starts);
            let later = doc! { "starts": { "$gt": starts } };
            let same = doc! { "starts": starts, "_id": { "$gt": id.to_string() } };
            filter.insert("$or", [later, same].to_vec());
        }
        self.find_slots(filter, query.skip, query.limit).await
    }

    async fn slots_before(&self, slot: &Slot) -> Result<u64> {
        let starts = date_time(slot.starts);
        let earlier = doc! { "starts": { "$lt": starts } };
        let same = doc! { "starts": starts, "_id": { "$lt": slot.id.to_string() } };
        let before = doc! { "day": slot.day.to_string(), "$or": [earlier, same] };
        within(self.slots.count_documents(before)).await
    }

    async fn next_free_slot(&self, after: OffsetDateTime) -> Result<Option<Slot>> {
        let free = doc! { "booking.user": Bson::Null, "starts": { "$gt": date_time(after) } };
        let found = self.slots.find_one(free).sort(doc! { "starts": 1 });
        within(found).await?.map(Slot::try_from).transpose()
    }

    async fn slots_of(&self, user: UserId, now: OffsetDateTime) -> Result<Vec<Slot>> {
        let his = doc! { "booking.user": user.to_string(), "ends": { "$gt": date_time(now) } };
        self.find_slots(his, 0, 200).await
    }

    async fn count_bookings(&self, user: UserId, day: Day) -> Result<u64> {
        let his = doc! { "booking.user": user.to_string(), "day": day.to_string() };
        within(self.slots.count_documents(his)).await
    }

    async fn claim_slot(&self, lock: &LockGuard, id: SlotId) -> Result<Option<Slot>> {
        let slots = lock.fenced(&self.slots);
        let claimed = slots.find_for_update(doc! { "_id": id.to_string() });
        within(claimed).await?.map(Slot::try_from).transpose()
    }

    async fn book_slot(&self, lock: &LockGuard, id: SlotId, booking: &Booking) -> Result<bool> {
        let Booking { user, at, token } = *booking;
        let free = doc! { "_id": id.to_string(), "booking": Bson::Null };
        let booking = doc! { "user": user.to_string(), "at": date_time(at), "token": token };
        let book = doc! { "$set": { "booking": booking } };
        within(lock.fenced(&self.slots).update_one(free, book)).await
    }

    async fn confirm_booking(
        &self,
        lock: &LockGuard,
        id: SlotId,
        booking: &Booking,
    ) -> Result<bool> {
        let confirm = doc! { "$set": { "booking.token": lock.token().as_i64() } };
        within(lock.fenced(&self.slots).update_one(with_booking(id, booking), confirm)).await
    }

    async fn delete_slot(&self, lock: &LockGuard, id: SlotId) -> Result<bool> {
        let free = doc! { "_id": id.to_string(), "booking": Bson::Null };
        within(lock.fenced(&self.slots).delete_one(free)).await
    }

    async fn release_slot(&self, id: SlotId, user: UserId) -> Result<bool> {
        let his = doc! { "_id": id.to_string(), "booking.user": user.to_string() };
        let release = doc! { "$set": { "booking": Bson::Null } };
        Ok(within(self.slots.update_one(his, release)).await?.matched_count == 1)
    }

    async fn cancel_booking(&self, id: SlotId, booking: &Booking) -> Result<bool> {
        let cancel = doc! { "$set": { "booking": Bson::Null } };
        let cancelled = within(self.slots.update_one(with_booking(id, booking), cancel)).await?;

        Ok(cancelled.matched_count == 1)
    }
}

/// Matches a slot while it has exactly this booking. The token keeps a late write from changing a
/// newer booking of the same user.
fn with_booking(id: SlotId, booking: &Booking) -> Document {
    doc! {
        "_id": id.to_string(),
        "booking.user": booking.user.to_string(),
        "booking.token": booking.token,
    }
}

/// Converts to MongoDB's millisecond precision. All times stored here are whole seconds, except
/// `at`.
fn date_time(time: OffsetDateTime) -> DateTime {
    let milliseconds = time.unix_timestamp_nanos() / 1_000_000;
    DateTime::from_millis(i64::try_from(milliseconds).unwrap_or(i64::MAX))
}

impl From<&User> for UserDocument {
    fn from(user: &User) -> Self {
        Self {
            id: user.id.to_string(),
            email: user.email.to_string(),
            password_hash: user.password_hash.clone(),
            role: user.role,
            networks: user.networks.iter().map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<UserDocument> for User {
    type Error = RepositoryError;

    fn try_from(document: UserDocument) -> Result<Self> {
        let corrupt = |problem: &str| corrupt("users", &document.id, problem);
        Ok(Self {
            id: UserId(Uuid::try_parse(&document.id).map_err(|_| corrupt("`_id`"))?),
            email: Email::stored(document.email),
            role: document.role,
            networks: document
                .networks
                .iter()
                .filter_map(|text| NetworkMark::parse(text))
                .collect(),
            password_hash: document.password_hash,
        })
    }
}

impl From<&Slot> for SlotDocument {
    fn from(slot: &Slot) -> Self {
        let booking = slot.booking.as_ref().map(|booking| BookingDocument {
            user: booking.user.to_string(),
            at: date_time(booking.at),
            token: booking.token,
        });
        Self {
            id: slot.id.to_string(),
            title: slot.title.as_str().to_owned(),
            day: slot.day.to_string(),
            starts: date_time(slot.starts),
            ends: date_time(slot.ends),
            booking,
            fence: 0,
        }
    }
}

impl TryFrom<SlotDocument> for Slot {
    type Error = RepositoryError;

    fn try_from(document: SlotDocument) -> Result<Self> {
        let corrupt = |problem: &str| corrupt("slots", &document.id, problem);
        let time = |field: &str, time: DateTime| {
            let nanoseconds = i128::from(time.timestamp_millis()) * 1_000_000;
            OffsetDateTime::from_unix_timestamp_nanos(nanoseconds).map_err(|_| corrupt(field))
        };
        let booking = document.booking.as_ref().map(|booking| {
            let user = Uuid::try_parse(&booking.user).map_err(|_| corrupt("`booking.user`"))?;
            let at = time("`booking.at`", booking.at)?;
            Ok::<_, RepositoryError>(Booking { user: UserId(user), at, token: booking.token })
        });
        Ok(Self {
            id: SlotId(Uuid::try_parse(&document.id).map_err(|_| corrupt("`_id`"))?),
            title: Title::stored(document.title),
            day: Day::parse(&document.day).map_err(|_| corrupt("`day`"))?,
            starts: time("`starts`", document.starts)?,
            ends: time("`ends`", document.ends)?,
            booking: booking.transpose()?,
        })
    }
}

fn corrupt(collection: &'static str, id: &str, problem: &str) -> RepositoryError {
    RepositoryError::Corrupt { collection, problem: format!("{problem} of {id:?}") }
}
