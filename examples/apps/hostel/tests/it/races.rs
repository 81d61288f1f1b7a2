//! Many students at once, with locks that fail to exclude each other. With fences the hostel stays
//! consistent. Without fences it does not, and the audit detects that.

use std::sync::Arc;
use std::time::Duration;

use cache_lock::{LockGuard, LockManager, LockOptions};
use hostel::hostel::Hostel;
use hostel::model::{Bed, Payment, PaymentState, Room, Student};
use hostel::provider::{FaultyProvider, LocalProvider, Provider};
use hostel::store::{LocalStore, Result, Store};
use hostel::visits::{Plan, Population, serve};
use tokio::sync::mpsc;

use crate::crashes::recover;
use crate::house::{read_snapshot, sound, without_exclusion};

/// A store without fencing: it uses the same lock guard for every holder.
#[derive(Debug, Clone)]
struct Unfenced(LocalStore, Arc<LockGuard>);

impl Store for Unfenced {
    async fn add_rooms(&self, rooms: &[Room]) -> Result<()> {
        self.0.add_rooms(rooms).await
    }
    async fn enrol(&self, students: &[Student]) -> Result<()> {
        self.0.enrol(students).await
    }
    async fn expel(&self, student: &str) -> Result<bool> {
        self.0.expel(student).await
    }
    async fn claim_room(&self, _: &LockGuard, number: u32) -> Result<Option<Room>> {
        self.0.claim_room(&self.1, number).await
    }
    async fn claim_student(&self, _: &LockGuard, id: &str) -> Result<Option<Student>> {
        self.0.claim_student(&self.1, id).await
    }
    async fn confirm_student(&self, _: &LockGuard, id: &str) -> Result<Option<Student>> {
        self.0.confirm_student(&self.1, id).await
    }
    async fn claim_payment(&self, _: &LockGuard, key: &str) -> Result<Option<Payment>> {
        self.0.claim_payment(&self.1, key).await
    }
    async fn add_occupant(&self, _: &LockGuard, number: u32, student: &str) -> Result<()> {
        self.0.add_occupant(&self.1, number, student).await
    }
    async fn remove_occupant(&self, _: &LockGuard, number: u32, student: &str) -> Result<()> {
        self.0.remove_occupant(&self.1, number, student).await
    }
    async fn assign(&self, _: &LockGuard, student: &str, bed: Option<Bed<'_>>) -> Result<bool> {
        self.0.assign(&self.1, student, bed).await
    }
    async fn add_payment(&self, payment: &Payment) -> Result<bool> {
        self.0.add_payment(&Payment { fence: 0, ..payment.clone() }).await
    }
    async fn set_payment(
        &self,
        _: &LockGuard,
        key: &str,
        state: PaymentState,
        open: bool,
    ) -> Result<()> {
        self.0.set_payment(&self.1, key, state, open).await
    }
    async fn room(&self, number: u32) -> Result<Option<Room>> {
        self.0.room(number).await
    }
    async fn payment(&self, key: &str) -> Result<Option<Payment>> {
        self.0.payment(key).await
    }
    async fn open_payments(&self, student: Option<&str>) -> Result<Vec<Payment>> {
        self.0.open_payments(student).await
    }
    async fn rooms(&self) -> Result<Vec<Room>> {
        self.0.rooms().await
    }
    async fn students(&self) -> Result<Vec<Student>> {
        self.0.students().await
    }
    async fn payments(&self) -> Result<Vec<Payment>> {
        self.0.payments().await
    }
}

/// Races 200 students for 4 rooms, which have beds either for few or for all, so that some students
/// can move. The students are spread over `managers` independent lock managers.
async fn race<S: Store>(
    store: S,
    managers: usize,
    seed: u64,
) -> Hostel<S, FaultyProvider<LocalProvider>> {
    let plan = Plan { rooms: 4, chaos: 0.3, seed, payment_time: Duration::ZERO };
    let population = Population::new(200, &plan);
    let capacity = if seed.is_multiple_of(2) { 10 } else { 60 };
    let rooms: Vec<Room> = (1..=4).map(|number| Room::new(number, capacity, 900)).collect();
    store.add_rooms(&rooms).await.expect("it is there");
    store.enrol(&population.enrolled).await.expect("it is there");
    let provider = FaultyProvider::new(LocalProvider::default(), plan.faults(), seed);
    let locks = LockManager::in_memory();
    let hostel = Hostel { name: "race".to_owned(), locks, store, provider, steps: None };

    let (responses, mut receiver) = mpsc::unbounded_channel();
    let mut serving = tokio::task::JoinSet::new();
    for manager in 0..managers {
        let visits: Vec<_> =
            population.visits.iter().skip(manager).step_by(managers).cloned().collect();
        let (hostel, responses) = (without_exclusion(&hostel), responses.clone());
        serving.spawn(async move { serve(&hostel, plan, visits, &responses).await });
    }
    while let Some(served) = serving.join_next().await {
        served.expect("it does not panic");
    }
    drop(responses);
    let mut count = 0;
    while receiver.recv().await.is_some() {
        count += 1;
    }
    assert_eq!(count, population.visits.len(), "every visit has a response");
    hostel
}

/// Repeats the recovery, since a faulty provider may make a pass fail.
async fn settle_all<S: Store, P: Provider>(hostel: &Hostel<S, P>) {
    for _ in 0..20 {
        if hostel.recover().await.expect("it can be read").left.is_empty() {
            recover(hostel).await;
            return;
        }
    }
    panic!("it cannot be settled");
}

#[tokio::test]
async fn locks_that_exclude_make_a_race_sound() {
    for seed in 0..5 {
        let hostel = race(LocalStore::default(), 1, seed).await;
        settle_all(&hostel).await;
        sound(&read_snapshot(&hostel).await);
    }
}

/// On one thread, no two acquisitions fall into the same microsecond, so their fencing tokens
/// differ.
#[tokio::test]
async fn fences_make_a_race_sound_even_without_mutual_exclusion() {
    for seed in 0..20 {
        let hostel = race(LocalStore::default(), 8, seed).await;
        settle_all(&without_exclusion(&hostel)).await;
        sound(&read_snapshot(&hostel).await);
    }
}

#[tokio::test]
async fn without_fences_and_exclusion_the_audit_finds_damage() {
    let lock = LockManager::in_memory().acquire("any", &LockOptions::new()).await;
    let lock = Arc::new(lock.expect("it is free"));
    for seed in 0..20 {
        let hostel = race(Unfenced(LocalStore::default(), lock.clone()), 8, seed).await;
        let _ = without_exclusion(&hostel).recover().await.expect("it can be read");
        let violations = read_snapshot(&hostel).await.audit().violations;
        if violations.iter().any(|violation| violation.contains("occupant")) {
            return;
        }
    }
    panic!("20 races without any protection did no damage, so races prove nothing");
}
