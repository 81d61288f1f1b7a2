//! The simulated students of a run: their visits, their choices, and the injected faults.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::error::HostelError;
use crate::hostel::{self, Hostel};
use crate::model::Student;
use crate::provider::{Faults, Provider};
use crate::store::{Store, StoreError};

/// The maximum number of rooms that a student tries.
const ATTEMPTS: u32 = 3;

/// The maximum number of polls before a call is dropped on purpose. Most calls finish in fewer.
const POLLS: u32 = 60;

/// The parameters of the simulation. The same plan produces the same choices.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Plan {
    /// Rooms, numbered from 1.
    pub rooms: u32,
    /// How much goes wrong, from 0 to 1.
    pub chaos: f64,
    /// The seed for the students' choices and the faults.
    pub seed: u64,
    /// How long each call to the payment provider takes.
    pub payment_time: Duration,
}

impl Plan {
    /// The provider's faults at this level of chaos.
    #[must_use]
    pub fn faults(&self) -> Faults {
        let Self { chaos, payment_time, .. } = *self;
        Faults { declines: chaos / 4.0, timeouts: chaos / 2.0, latency: payment_time }
    }

    /// Returns an independent random number stream for each `purpose`.
    #[must_use]
    pub fn rng(&self, purpose: u64) -> ChaCha8Rng {
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
        rng.set_stream(purpose);
        rng
    }
}

/// One visit by a student: a sequence of calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visit {
    /// Unique in a run.
    pub number: u32,
    /// The student's name.
    pub student: String,
    /// No other visit acts or has acted for this student, so the responses must match the final
    /// state.
    pub alone: bool,
}

/// All students of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Population {
    /// The students that are in the collection `students` at first.
    pub enrolled: Vec<Student>,
    /// The visits, in any order. Some students come twice, from two places.
    pub visits: Vec<Visit>,
    /// The students that will be removed from the collection, unless they have a bed.
    pub expelled: Vec<String>,
}

impl Population {
    /// Generates the students and their visits from `plan`.
    #[must_use]
    pub fn new(students: u32, plan: &Plan) -> Self {
        let mut rng = plan.rng(0);
        let mut population = Self::default();

        for number in 0..students {
            let student = format!("student-{number}");
            let is_missing = rng.random::<f64>() < plan.chaos / 4.0;
            let comes_twice = rng.random::<f64>() < plan.chaos / 2.0;
            let is_expelled = rng.random::<f64>() < plan.chaos / 4.0;

            if !is_missing {
                population.enrolled.push(Student::new(student.clone()));
            }
            if is_expelled {
                population.expelled.push(student.clone());
            }

            let visit = Visit { number, student, alone: !comes_twice };
            if comes_twice {
                population.visits.push(Visit { number: students + number, ..visit.clone() });
            }
            population.visits.push(visit);
        }

        population.visits.shuffle(&mut rng);
        population.expelled.shuffle(&mut rng);
        population
    }
}

/// The responses that one visit received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The visit's number.
    pub number: u32,
    /// The student's name, as in the visit.
    pub student: String,
    /// The outcome of each call.
    pub calls: Vec<String>,
    /// The student's final bed, as far as the responses show it.
    pub knows: Knowledge,
}

/// What the responses imply about a student's bed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Knowledge {
    /// The student has a bed in this room.
    Bed(u32),
    /// The student has no bed.
    NoBed,
    /// Unknown, because a call got no response or another visit also acts for the student.
    Nothing,
}

/// Starts all visits at once, and returns when the last one has finished.
pub async fn serve<S: Store, P: Provider>(
    hostel: &Hostel<S, P>,
    plan: Plan,
    visits: impl IntoIterator<Item = Visit>,
    responses: &mpsc::UnboundedSender<Response>,
) {
    let mut running = JoinSet::new();
    for visit in visits {
        let (hostel, responses) = (hostel.clone(), responses.clone());
        running.spawn(async move {
            // The receiver is dropped if the run is aborted.
            let _ = responses.send(Call::new(&hostel, plan, &visit).make_all().await);
        });
    }
    while let Some(done) = running.join_next().await {
        if let Err(panic) = done {
            std::panic::resume_unwind(panic.into_panic());
        }
    }
}

/// Removes students from the collection while the visits run. Returns how many were removed.
///
/// # Errors
/// When the store fails.
pub async fn expel(
    store: &impl Store,
    plan: &Plan,
    students: &[String],
) -> Result<u64, StoreError> {
    let mut rng = plan.rng(1);
    let mut gone = 0;
    for student in students {
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..20))).await;
        gone += u64::from(store.expel(student).await?);
    }
    Ok(gone)
}

/// The state of a running visit.
struct Call<'a, S, P> {
    hostel: &'a Hostel<S, P>,
    plan: Plan,
    visit: &'a Visit,
    rng: ChaCha8Rng,
    calls: Vec<String>,
    knows: Knowledge,
}

impl<'a, S: Store, P: Provider> Call<'a, S, P> {
    fn new(hostel: &'a Hostel<S, P>, plan: Plan, visit: &'a Visit) -> Self {
        let rng = plan.rng(2 + u64::from(visit.number));
        let knows = if visit.alone { Knowledge::NoBed } else { Knowledge::Nothing };
        Self { hostel, plan, visit, rng, calls: Vec::new(), knows }
    }

    async fn make_all(mut self) -> Response {
        let mut attempt = 0;
        let mut left = ATTEMPTS;
        while left > 0 {
            attempt += 1;
            left = match self.reserve(attempt).await {
                Next::Stop => 0,
                Next::TryAnother => left - 1,
                Next::TakeNewKey => left,
            };
        }

        let changes_mind = self.rng.random_bool(0.3);
        let moves = self.rng.random_bool(0.5);
        if changes_mind && let Knowledge::Bed(room) = self.knows {
            if moves { self.move_room(room).await } else { self.cancel().await }
        }

        let Self { visit, calls, knows, .. } = self;
        let knows = if visit.alone { knows } else { Knowledge::Nothing };
        Response { number: visit.number, student: visit.student.clone(), calls, knows }
    }

    async fn reserve(&mut self, attempt: u32) -> Next {
        let (room, key) = self.choose(attempt);
        let hostel = self.hostel;
        let outcome = self.or_drop(hostel.reserve(&self.visit.student, room, &key)).await;
        self.note("reserved", &outcome);

        match outcome {
            Some(Ok(receipt)) => self.knows = Knowledge::Bed(receipt.room),
            Some(Err(HostelError::HasBed { room })) => self.knows = Knowledge::Bed(room),
            Some(Err(HostelError::NoSuchStudent(_))) => self.knows = Knowledge::NoBed,
            Some(Err(HostelError::RoomFull(_))) => {
                self.knows = Knowledge::NoBed;
                return Next::TryAnother;
            }
            Some(Err(HostelError::Refunded(_))) => return Next::TakeNewKey,
            Some(Err(_)) | None => return Next::TryAnother,
        }

        Next::Stop
    }

    async fn move_room(&mut self, from: u32) {
        let (room, key) = self.choose(0);
        let room = if room == from { from % self.plan.rooms + 1 } else { room };
        let hostel = self.hostel;
        let outcome = self.or_drop(hostel.move_room(&self.visit.student, room, &key)).await;
        self.note("moved", &outcome);
        if let Some(Ok(receipt)) = outcome {
            self.knows = Knowledge::Bed(receipt.room);
        }
    }

    async fn cancel(&mut self) {
        let hostel = self.hostel;
        let outcome = self.or_drop(hostel.cancel(&self.visit.student)).await;
        self.note("cancelled", &outcome);
        if let Some(Ok(_)) = outcome {
            self.knows = Knowledge::NoBed;
        }
    }

    /// Picks a room and a payment key deterministically, so that a visit that restarts after a kill
    /// repeats the same call.
    fn choose(&self, attempt: u32) -> (u32, String) {
        let Visit { number, student, .. } = self.visit;
        let mut rng = self.plan.rng(1 << 32 | u64::from(*number));
        rng.set_word_pos(u128::from(attempt) * 16);
        (rng.random_range(1..=self.plan.rooms), format!("{student}-{number}-{attempt}"))
    }

    /// Makes a call. With chaos it may drop the call half way, as a server does when its client
    /// disconnects.
    async fn or_drop<T>(&mut self, call: impl Future<Output = T>) -> Option<T> {
        let is_dropped = self.rng.random::<f64>() < self.plan.chaos / 2.0;
        let polls = self.rng.random_range(1..=POLLS);
        let polls = if is_dropped { Some(polls) } else { None };
        DropAfter { polls, future: Box::pin(call) }.await
    }

    fn note<T>(&mut self, success: &str, outcome: &Option<hostel::Result<T>>) {
        let label = match outcome {
            Some(Ok(_)) => success.to_owned(),
            Some(Err(error)) => error.label(),
            None => "dropped half way".to_owned(),
        };
        self.calls.push(label);
        let is_open = match outcome {
            Some(Ok(_)) => false,
            Some(Err(error)) => error.leaves_open(),
            None => true,
        };
        // If the outcome is unknown, so is the student's bed, until a later response reports it.
        if is_open || matches!(outcome, Some(Err(HostelError::Refunded(_)))) {
            self.knows = Knowledge::Nothing;
        }
    }
}

/// What a student does after an attempt.
enum Next {
    Stop,
    TryAnother,
    /// The attempt was made before, by a process that was killed.
    TakeNewKey,
}

/// A future that is abandoned after `polls` polls.
struct DropAfter<F> {
    polls: Option<u32>,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for DropAfter<F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.polls {
            Some(0) => return Poll::Ready(None),
            Some(polls) => *polls -= 1,
            None => {}
        }
        self.future.as_mut().poll(context).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(chaos: f64, seed: u64) -> Plan {
        Plan { rooms: 3, chaos, seed, payment_time: Duration::ZERO }
    }

    #[test]
    fn without_chaos_each_student_visits_once() {
        let Population { enrolled, visits, expelled } = Population::new(100, &plan(0.0, 1));
        assert_eq!((enrolled.len(), visits.len(), expelled.len()), (100, 100, 0));
        assert!(visits.iter().all(|visit| visit.alone));
    }

    #[test]
    fn chaos_affects_some_students_and_visit_numbers_are_unique() {
        let Population { enrolled, mut visits, expelled } = Population::new(1000, &plan(0.4, 1));
        assert!((850..950).contains(&enrolled.len()), "{}", enrolled.len());
        assert!((1150..1250).contains(&visits.len()), "{}", visits.len());
        assert!((50..150).contains(&expelled.len()), "{}", expelled.len());
        let all = visits.len();
        visits.sort_by_key(|visit| visit.number);
        visits.dedup_by_key(|visit| visit.number);
        assert_eq!(visits.len(), all);
    }

    #[test]
    fn the_seed_determines_the_visits() {
        assert_eq!(Population::new(50, &plan(0.5, 7)), Population::new(50, &plan(0.5, 7)));
        assert_ne!(Population::new(50, &plan(0.5, 7)), Population::new(50, &plan(0.5, 8)));
    }
}
