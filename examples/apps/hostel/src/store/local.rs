//! An in-memory store, for a machine without a database.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use cache_lock::{FenceError, LockGuard};

use super::{Result, Store, StoreError};
use crate::model::{Bed, Payment, PaymentState, Room, Student};

#[derive(Debug, Default)]
struct Collections {
    rooms: BTreeMap<u32, Room>,
    students: BTreeMap<String, Student>,
    payments: BTreeMap<String, Payment>,
}

/// The collections in memory. As in the database, only single operations are atomic: other tasks
/// can run between a read and the following write.
#[derive(Debug, Clone, Default)]
pub struct LocalStore {
    collections: Arc<Mutex<Collections>>,
}

impl LocalStore {
    async fn request<T>(&self, operation: impl FnOnce(&mut Collections) -> T) -> Result<T> {
        // Other tasks can run before a database executes a request, and again before it responds. A
        // call that is dropped in between has written without seeing the response.
        tokio::task::yield_now().await;
        let response =
            operation(&mut self.collections.lock().unwrap_or_else(PoisonError::into_inner));
        tokio::task::yield_now().await;
        Ok(response)
    }
}

/// A document with a fence.
trait Fenced {
    fn fence(&mut self) -> &mut i64;
}

macro_rules! fenced {
    ($($document:ty),*) => {$(
        impl Fenced for $document {
            fn fence(&mut self) -> &mut i64 {
                &mut self.fence
            }
        }
    )*};
}

fenced!(Room, Student, Payment);

/// Raises the document's fence to the token of `lock` and returns the document. Fails if the token
/// is stale.
fn fenced<'a, T: Fenced>(
    lock: &LockGuard,
    document: Option<&'a mut T>,
) -> Result<Option<&'a mut T>> {
    let Some(document) = document else { return Ok(None) };
    let token = lock.token().as_i64();
    if *document.fence() > token {
        return Err(FenceError::stale(lock).into());
    }
    *document.fence() = token;
    Ok(Some(document))
}

impl Collections {
    /// The student that this holder has claimed, excluding a later enrolment under the same name.
    fn claimed(&mut self, lock: &LockGuard, student: &str) -> Result<Option<&mut Student>> {
        let token = lock.token().as_i64();
        fenced(lock, self.students.get_mut(student).filter(|student| student.fence >= token))
    }
}

impl Store for LocalStore {
    async fn add_rooms(&self, rooms: &[Room]) -> Result<()> {
        self.request(|c| {
            for room in rooms {
                c.rooms.entry(room.number).or_insert_with(|| room.clone());
            }
        })
        .await
    }

    async fn enrol(&self, students: &[Student]) -> Result<()> {
        self.request(|c| {
            for student in students {
                c.students.entry(student.id.clone()).or_insert_with(|| student.clone());
            }
        })
        .await
    }

    async fn expel(&self, student: &str) -> Result<bool> {
        self.request(|c| {
            let has_no_bed = c.students.get(student).is_some_and(|student| student.room.is_none());
            has_no_bed && c.students.remove(student).is_some()
        })
        .await
    }

    async fn claim_room(&self, lock: &LockGuard, number: u32) -> Result<Option<Room>> {
        self.request(|c| Ok(fenced(lock, c.rooms.get_mut(&number))?.cloned())).await?
    }

    async fn claim_student(&self, lock: &LockGuard, id: &str) -> Result<Option<Student>> {
        self.request(|c| Ok(fenced(lock, c.students.get_mut(id))?.cloned())).await?
    }

    async fn confirm_student(&self, lock: &LockGuard, id: &str) -> Result<Option<Student>> {
        self.request(|c| Ok(c.claimed(lock, id)?.cloned())).await?
    }

    async fn claim_payment(&self, lock: &LockGuard, key: &str) -> Result<Option<Payment>> {
        self.request(|c| Ok(fenced(lock, c.payments.get_mut(key))?.cloned())).await?
    }

    async fn add_occupant(&self, lock: &LockGuard, number: u32, student: &str) -> Result<()> {
        self.request(|c| {
            let room = fenced(lock, c.rooms.get_mut(&number))?.ok_or(StoreError::Deleted)?;
            if !room.occupants.iter().any(|occupant| occupant == student) {
                room.occupants.push(student.to_owned());
            }
            Ok(())
        })
        .await?
    }

    async fn remove_occupant(&self, lock: &LockGuard, number: u32, student: &str) -> Result<()> {
        self.request(|c| {
            let room = fenced(lock, c.rooms.get_mut(&number))?.ok_or(StoreError::Deleted)?;
            room.occupants.retain(|occupant| occupant != student);
            Ok(())
        })
        .await?
    }

    async fn assign(&self, lock: &LockGuard, student: &str, bed: Option<Bed<'_>>) -> Result<bool> {
        self.request(|c| {
            let Some(student) = c.claimed(lock, student)? else { return Ok(false) };
            student.room = bed.map(|bed| bed.room);
            student.payment = bed.map(|bed| bed.payment.to_owned());
            Ok(true)
        })
        .await?
    }

    async fn add_payment(&self, payment: &Payment) -> Result<bool> {
        self.request(|c| {
            let is_new = !c.payments.contains_key(&payment.key);
            if is_new {
                c.payments.insert(payment.key.clone(), payment.clone());
            }
            is_new
        })
        .await
    }

    async fn set_payment(
        &self,
        lock: &LockGuard,
        key: &str,
        state: PaymentState,
        open: bool,
    ) -> Result<()> {
        self.request(|c| {
            let payment = fenced(lock, c.payments.get_mut(key))?.ok_or(StoreError::Deleted)?;
            payment.state = state;
            payment.open = open;
            Ok(())
        })
        .await?
    }

    async fn room(&self, number: u32) -> Result<Option<Room>> {
        self.request(|c| c.rooms.get(&number).cloned()).await
    }

    async fn payment(&self, key: &str) -> Result<Option<Payment>> {
        self.request(|c| c.payments.get(key).cloned()).await
    }

    async fn open_payments(&self, student: Option<&str>) -> Result<Vec<Payment>> {
        self.request(|c| {
            let is_selected =
                |payment: &&Payment| student.is_none_or(|student| student == payment.student);
            c.payments
                .values()
                .filter(|payment| payment.open)
                .filter(is_selected)
                .cloned()
                .collect()
        })
        .await
    }

    async fn rooms(&self) -> Result<Vec<Room>> {
        self.request(|c| c.rooms.values().cloned().collect()).await
    }

    async fn students(&self) -> Result<Vec<Student>> {
        self.request(|c| c.students.values().cloned().collect()).await
    }

    async fn payments(&self) -> Result<Vec<Payment>> {
        self.request(|c| c.payments.values().cloned().collect()).await
    }
}
