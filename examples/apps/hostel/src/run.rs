//! A run: students race for beds, open payments are settled, and the result is audited.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cache_lock::LockManager;
use example_support::{
    Mongo, clean_up_or_warn, drop_collections, mongodb_at, mongodb_for, until_signal,
};
use indicatif::{ProgressBar, ProgressStyle};
use mongodb::bson::oid::ObjectId;
use tokio::sync::mpsc;

use crate::Error;
use crate::audit::{Audit, Snapshot};
use crate::cli::Options;
use crate::fleet::{self, Fleet};
use crate::hostel::Hostel;
use crate::model::Room;
use crate::provider::{FaultyProvider, LocalProvider, MongoProvider, Provider};
use crate::recoveries::{recover_all, recover_during};
use crate::report::Report;
use crate::settle::Recovery;
use crate::store::{LocalStore, MongoStore, Store};
use crate::visits::{self, Knowledge, Plan, Population, Response};
use crate::worker::Job;

/// Runs that are about to start.
#[derive(Debug)]
pub struct Runs {
    options: Options,
    locks: LockManager,
    mongodb: Option<Mongo>,
    /// A unique ID that is part of every name on the shared servers.
    id: String,
}

impl Runs {
    /// Connects to the servers in `options`.
    ///
    /// # Errors
    /// [`Error::Unusable`] within five seconds.
    pub async fn prepare(options: Options) -> Result<Self, Error> {
        let locks = options.servers.locks().await?;
        let mut runs = Self { options, locks, mongodb: None, id: ObjectId::new().to_hex() };

        if let Some(url) = runs.options.servers.mongodb() {
            runs.mongodb = Some(match runs.options.database {
                Some(_) => mongodb_at(url).await?,
                None => mongodb_for(url, &runs.database(1)).await?,
            });
        }
        Ok(runs)
    }

    /// Describes the runs and their servers.
    #[must_use]
    pub fn header(&self) -> String {
        let Options { students, rooms, capacity, chaos, processes, kill_every, seed, .. } =
            &self.options;

        let where_from = match (processes, kill_every) {
            (1, _) => "this process".to_owned(),
            (number, None) => format!("{number} processes"),
            (number, Some(pause)) => {
                format!("{number} processes, of which one is killed every {pause:?}")
            }
        };

        let locks = match self.options.servers.redis() {
            Some(url) => format!("Redis at {url}"),
            None => "in memory; use --redis URL to share them between processes".to_owned(),
        };

        let documents = match (self.options.servers.mongodb(), &self.mongodb) {
            (Some(url), Some(mongodb)) => {
                format!("MongoDB {} at {url}, database {}", mongodb.version(), self.database(1))
            }
            _ => "in memory; use --mongodb URL for a database".to_owned(),
        };

        format!(
            "Hostel: {students} students from {where_from}, rooms: {rooms}, beds in each: {capacity}, \
             chaos: {chaos}, seed: {seed}\nLocks: {locks}\nDocuments: {documents}\n"
        )
    }

    /// How many runs there are.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.options.runs
    }

    /// Runs once, and cleans up; the first run has number 1.
    ///
    /// # Errors
    /// When a server failure leaves the result unknown, or on Ctrl-C or SIGTERM.
    pub async fn run(&self, number: u32) -> Result<Report, Error> {
        let Some(mongodb) = &self.mongodb else {
            return until_signal(self.run_in(
                number,
                LocalStore::default(),
                LocalProvider::default(),
            ))
            .await;
        };

        let database = mongodb.database(&self.database(number));
        let report = until_signal(async {
            let store = MongoStore::open(&database).await?;
            self.run_in(number, store, MongoProvider::new(&database)).await
        })
        .await;

        if self.options.database.is_some() {
            return report;
        }

        clean_up_or_warn(database.name(), drop_collections(&database)).await;
        report
    }

    /// Settles what a crash left in the database.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn recover(&self) -> Result<Recovery, Error> {
        let Some(mongodb) = &self.mongodb else {
            return Err(Error::Usage("recover needs a database".to_owned()));
        };
        let database = mongodb.database(&self.database(1));
        until_signal(async {
            let store = MongoStore::open(&database).await?;
            self.expect_hostel(&store).await?;
            recover_all(&self.hostel(1, store, MongoProvider::new(&database))).await
        })
        .await
    }

    /// Audits the database. No call may be running.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn check(&self) -> Result<Audit, Error> {
        let Some(mongodb) = &self.mongodb else {
            return Err(Error::Usage("check needs a database".to_owned()));
        };
        let database = mongodb.database(&self.database(1));
        until_signal(async {
            let store = MongoStore::open(&database).await?;
            self.expect_hostel(&store).await?;
            Ok(Snapshot::read(&store, &MongoProvider::new(&database)).await?.audit())
        })
        .await
    }

    /// Rejects an empty database, which would pass the audit but is not the one that the user
    /// meant.
    async fn expect_hostel(&self, store: &impl Store) -> Result<(), Error> {
        if store.rooms().await?.is_empty() {
            let name = self.database(1);
            return Err(Error::Usage(format!("there is no hostel in the database {name}")));
        }
        Ok(())
    }

    /// Shuts down the lock manager, which releases its locks.
    pub async fn end(self) {
        self.locks.shutdown().await;
    }

    fn database(&self, number: u32) -> String {
        let own = || format!("hostel_{}_{number}", self.id);
        self.options.database.clone().unwrap_or_else(own)
    }

    fn hostel<S, P>(&self, number: u32, store: S, provider: P) -> Hostel<S, P> {
        let (name, locks) = (self.database(number), self.locks.clone());
        Hostel { name, locks, store, provider, steps: None }
    }

    async fn run_in<S: Store, P: Provider>(
        &self,
        number: u32,
        store: S,
        provider: P,
    ) -> Result<Report, Error> {
        let Options { students, rooms, capacity, chaos, payment_time, .. } = self.options;
        let seed = self.options.seed.wrapping_add(u64::from(number - 1));
        let plan = Plan { rooms, chaos, seed, payment_time };
        let provider = FaultyProvider::new(provider, plan.faults(), seed);
        let hostel = self.hostel(number, store, provider);

        let before = recover_all(&hostel).await?;
        let mut population = Population::new(students, &plan);
        if self.options.database.is_some() {
            // These students may have beds from an earlier run.
            for visit in &mut population.visits {
                visit.alone = false;
            }
        }

        let documents: Vec<Room> =
            (1..=rooms).map(|number| Room::new(number, capacity, price(number))).collect();
        hostel.store.add_rooms(&documents).await?;
        if !population.enrolled.is_empty() {
            hostel.store.enrol(&population.enrolled).await?;
        }

        let race = self.race(number, &hostel, plan, &population);
        let (raced, mut meanwhile) = recover_during(&hostel, race).await;
        let Raced { responses, fleet, expelled, wall } = raced?;
        meanwhile += fleet.recovered;

        // The audit needs the last calls to be settled too.
        let after = recover_all(&hostel).await?;
        let snapshot = Snapshot::read(&hostel.store, &hostel.provider).await?;
        let mut audit = snapshot.audit();
        for (student, why) in before.left.into_iter().chain(after.left) {
            audit.violations.push(format!("{student} cannot be settled: {why}"));
        }
        audit.violations.extend(contradicted_responses(&snapshot, &responses));

        let mut report = Report {
            seed,
            wall_ms: wall.as_millis().try_into().unwrap_or(u64::MAX),
            visits: responses.len() as u64,
            expelled,
            killed: fleet.killed,
            begun_again: fleet.begun_again,
            recovered_before: before.settled,
            recovered_meanwhile: meanwhile,
            recovered_after: after.settled,
            audit,
            ..Report::default()
        };

        for label in responses.into_iter().flat_map(|response| response.calls) {
            *report.calls.entry(label).or_default() += 1;
        }
        Ok(report)
    }

    /// Starts all visits at once, and expels some students meanwhile.
    async fn race<S: Store, P: Provider>(
        &self,
        number: u32,
        hostel: &Hostel<S, P>,
        plan: Plan,
        population: &Population,
    ) -> Result<Raced, Error> {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let Options { processes, kill_every, servers, .. } = &self.options;
        let visits = population.visits.clone();
        let started = Instant::now();

        let serving = async {
            let fleet = match (processes, servers.redis(), servers.mongodb()) {
                (1, ..) => {
                    visits::serve(hostel, plan, visits, &sender).await;
                    Fleet::default()
                }
                (_, Some(redis), Some(mongodb)) => {
                    let job = Job {
                        plan,
                        visits,
                        redis: redis.clone(),
                        mongodb: mongodb.clone(),
                        database: self.database(number),
                        fault_seed: plan.seed,
                        crash_after: self.options.crash_after,
                    };
                    fleet::race(&job, *processes, *kill_every, &sender).await?
                }
                _ => {
                    return Err(Error::Usage(
                        "several processes need --redis and --mongodb".to_owned(),
                    ));
                }
            };

            drop(sender);
            Ok::<_, Error>((fleet, started.elapsed()))
        };

        let collecting = async {
            let bar = progress_bar(population.visits.len() as u64, number, self.options.runs);
            let mut responses = Vec::with_capacity(population.visits.len());

            while let Some(response) = receiver.recv().await {
                bar.inc(1);
                responses.push(response);
            }

            bar.finish_and_clear();
            Ok(responses)
        };

        let expelling =
            async { Ok(visits::expel(&hostel.store, &plan, &population.expelled).await?) };

        let ((fleet, wall), responses, expelled) =
            tokio::try_join!(serving, collecting, expelling)?;
        Ok(Raced { responses, fleet, expelled, wall })
    }
}

struct Raced {
    responses: Vec<Response>,
    fleet: Fleet,
    expelled: u64,
    wall: Duration,
}

/// Describes the responses that contradict the final state. Only students with a single visit are
/// checked.
fn contradicted_responses(snapshot: &Snapshot, responses: &[Response]) -> Vec<String> {
    let rooms: HashMap<&str, Option<u32>> =
        snapshot.students.iter().map(|student| (student.id.as_str(), student.room)).collect();
    let mut broken = Vec::new();

    for Response { student, knows, .. } in responses {
        let reported = match knows {
            Knowledge::Bed(room) => Some(*room),
            Knowledge::NoBed => None,
            Knowledge::Nothing => continue,
        };

        let found = rooms.get(student.as_str()).copied().flatten();
        if reported != found {
            let of =
                |room: Option<u32>| room.map_or("no bed".to_owned(), |room| format!("room {room}"));
            broken.push(format!(
                "{student} has {}, but the responses reported {}",
                of(found),
                of(reported)
            ));
        }
    }

    broken
}

/// The price of a bed in cents. Prices differ by room, so that the totals show which beds were paid
/// for.
fn price(room: u32) -> i64 {
    900 + 50 * i64::from(room % 7)
}

/// A progress bar on standard error, hidden if that is not a terminal.
fn progress_bar(visits: u64, number: u32, runs: u32) -> ProgressBar {
    let bar = ProgressBar::new(visits);
    if let Ok(style) = ProgressStyle::with_template("{msg:>10} {wide_bar} {pos}/{len} {elapsed}") {
        bar.set_style(style);
    }
    bar.set_message(if runs == 1 { "visits".to_owned() } else { format!("run {number}/{runs}") });
    bar
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Student;

    #[test]
    fn a_response_that_contradicts_the_final_state_is_found() {
        let student = Student { room: Some(2), ..Student::new("ann".to_owned()) };
        let snapshot = Snapshot { students: vec![student], ..Snapshot::default() };
        let reported = |student: &str, knows| {
            let response =
                Response { number: 1, student: student.to_owned(), calls: Vec::new(), knows };
            contradicted_responses(&snapshot, &[response])
        };

        assert_eq!(reported("ann", Knowledge::Bed(2)), [""; 0]);
        assert_eq!(reported("ann", Knowledge::Nothing), [""; 0]);
        assert_eq!(reported("gone", Knowledge::NoBed), [""; 0]);
        assert_eq!(
            reported("ann", Knowledge::Bed(1)),
            ["ann has room 2, but the responses reported room 1"]
        );
        assert_eq!(
            reported("ann", Knowledge::NoBed),
            ["ann has room 2, but the responses reported no bed"]
        );
        assert_eq!(
            reported("gone", Knowledge::Bed(2)),
            ["gone has no bed, but the responses reported room 2"]
        );
    }
}
