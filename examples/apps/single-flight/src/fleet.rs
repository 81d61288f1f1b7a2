//! A run: the fleet starts, and its outcome is checked.

use std::time::{Duration, Instant};

use cache_lock::{LockManager, MemoryStore};
use example_support::{
    RedisStats, SCRIPTS, ServerUrl, clean_up_or_warn, locks_on, mongodb_for, try_join_all,
    until_signal,
};
use mongodb::bson::oid::ObjectId;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::Error;
use crate::cli::Options;
use crate::database::{Database, LocalDatabase, MongoDatabase};
use crate::report::Report;
use crate::startup::{Faults, Process};
use crate::tasks::{self, Served};
use crate::worker::{self, Job};

/// A fleet that is about to start.
#[derive(Debug)]
pub struct Fleet {
    options: Options,
    /// A unique ID that is part of every name on the shared servers.
    run: String,
    servers: Option<Servers>,
}

#[derive(Debug)]
struct Servers {
    redis: ServerUrl,
    redis_version: Option<String>,
    stats: Option<RedisStats>,
    mongodb: ServerUrl,
    mongodb_version: String,
    database: MongoDatabase,
}

/// The task outcomes of each process, in process order. `None` stands for a process that was
/// killed.
pub(crate) type ByProcess = Vec<Option<Vec<Served>>>;

impl Fleet {
    /// Connects to the servers in `options`.
    ///
    /// # Errors
    /// [`Error::Unusable`] within five seconds.
    pub async fn prepare(options: Options) -> Result<Self, Error> {
        let run = ObjectId::new().to_hex();
        let mut servers = None;
        if let (Some(redis), Some(mongodb)) = (options.servers.redis(), options.servers.mongodb()) {
            let name = format!("single_flight_{run}");
            let (locks, mongo) = tokio::try_join!(locks_on(redis), mongodb_for(mongodb, &name))?;
            // This manager only checked that the server is usable.
            drop(locks);
            let stats = RedisStats::connect(redis, SCRIPTS).await;
            let redis_version = match &stats {
                Some(stats) => stats.version().await,
                None => None,
            };
            let (redis, mongodb) = (redis.clone(), mongodb.clone());
            let mongodb_version = mongo.version().to_owned();
            let database = MongoDatabase::new(mongo, &name);
            servers =
                Some(Servers { redis, redis_version, stats, mongodb, mongodb_version, database });
        }
        Ok(Self { options, run, servers })
    }

    /// Describes the fleet and its servers.
    #[must_use]
    pub fn header(&self) -> String {
        let Options { processes, tasks, failures, kill, .. } = &self.options;
        let on = match &self.servers {
            Some(servers) => format!(
                "Locks: Redis {} at {}\nDatabase: MongoDB {} at {}, {}\n",
                servers.redis_version.as_deref().unwrap_or("(unknown version)"),
                servers.redis,
                servers.mongodb_version,
                servers.mongodb,
                servers.database.name(),
            ),
            None => {
                "Locks and database: in memory, with a lock manager for each simulated process; use \
                 --redis URL --mongodb URL for real processes\n"
                    .to_owned()
            }
        };
        let kill = if *kill { ", and the process that makes the next one is killed" } else { "" };
        format!(
            "Fleet startup: processes: {processes}, tasks per process: {tasks}\n\
             Migration attempts that fail: {failures}{kill}\n{on}"
        )
    }

    /// Starts the fleet, waits for its tasks, and cleans up.
    ///
    /// # Errors
    /// When a server failure leaves the result unknown, or on Ctrl-C or SIGTERM.
    pub async fn start(self) -> Result<Report, Error> {
        match &self.servers {
            Some(servers) => self.start_on(&servers.database, self.by_workers(servers)).await,
            None => {
                let database = LocalDatabase::default();
                self.start_on(&database, self.in_this_process(&database)).await
            }
        }
    }

    async fn start_on<D: Database>(
        &self,
        database: &D,
        starting: impl Future<Output = Result<(ByProcess, Duration), Error>>,
    ) -> Result<Report, Error> {
        let observed = async {
            let before = self.scripts().await;
            let (served, wall) = starting.await?;
            let scripts = self.scripts().await.zip(before);
            // The counter goes backwards if the server was restarted.
            let scripts = scripts.and_then(|(after, before)| after.checked_sub(before));
            let tally = database.tally().await?;
            Ok(Report::new(&self.options, &served, wall, scripts, tally))
        };
        let report = until_signal(observed).await;

        if let Some(servers) = self.servers.as_ref().filter(|_| !self.options.keep) {
            clean_up_or_warn(servers.database.name(), database.discard()).await;
        }
        report
    }

    async fn scripts(&self) -> Option<u64> {
        self.servers.as_ref()?.stats.as_ref()?.count().await
    }

    fn faults(&self) -> Faults {
        let Options { failures, kill, .. } = self.options;
        Faults { failures, hang: kill, step: self.options.step_time() }
    }

    /// Simulates each process with its own manager. The managers share one lock store and one
    /// database.
    async fn in_this_process(
        &self,
        database: &LocalDatabase,
    ) -> Result<(ByProcess, Duration), Error> {
        let store = MemoryStore::new();
        let started = Instant::now();
        let mut starting = JoinSet::new();
        for number in 1..=self.options.processes {
            let process = Process {
                number,
                locks: LockManager::builder().in_memory(store.clone())?,
                database: database.clone(),
                run: self.run.clone(),
                faults: self.faults(),
                half_way: watch::Sender::new(false),
            };
            let tasks = self.tasks_of(number);
            starting.spawn(async move {
                let served = tasks::run(&process, tasks).await;
                process.locks.shutdown().await;
                (number, Some(served))
            });
        }
        let mut served = starting.join_all().await;
        served.sort_by_key(|(number, _)| *number);
        Ok((served.into_iter().map(|(_, served)| served).collect(), started.elapsed()))
    }

    async fn by_workers(&self, servers: &Servers) -> Result<(ByProcess, Duration), Error> {
        let jobs = (1..=self.options.processes).map(|number| Job {
            number,
            tasks: self.tasks_of(number),
            faults: self.faults(),
            redis: servers.redis.clone(),
            mongodb: servers.mongodb.clone(),
            database: servers.database.name().to_owned(),
            run: self.run.clone(),
        });
        let workers = try_join_all(jobs.map(worker::start)).await?;
        let started = Instant::now();
        for worker in &workers {
            // If the worker has died, it just reports no results.
            let _ = worker.send(&());
        }
        // An error must not abort the other workers, since a late write of a killed worker would
        // recreate the dropped database.
        let running = workers
            .into_iter()
            .map(|worker| async { Ok::<_, Error>(worker::finish(worker).await) });
        let served = try_join_all(running).await?.into_iter().collect::<Result<_, _>>()?;
        Ok((served, started.elapsed()))
    }

    /// The tasks of a process, by their numbers in the fleet.
    fn tasks_of(&self, process: u32) -> std::ops::Range<u32> {
        let tasks = self.options.tasks;
        (process - 1) * tasks..process * tasks
    }
}
