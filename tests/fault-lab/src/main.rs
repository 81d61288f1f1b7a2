//! Runs locks under faults and checks the recorded history. See `docs/internals/testing.md`.

mod beside;
mod checks;
mod cli;
mod clock;
mod crew;
mod foreign;
mod history;
mod judge;
mod jumping_clock;
mod key;
mod lab;
mod link;
mod registers;
mod report;
mod schedule;
mod shrink;
mod store;
mod wire;
mod worker;

use std::{error::Error, fs, path::Path, process::ExitCode};

use clap::Parser;
use rand::{Rng, SeedableRng};

use crate::{
    cli::{Options, Role, SEEDS},
    lab::Outcome,
    report::{json, svg, table},
    schedule::{Frame, Kind, Schedule},
    store::{STORES, StoreEntry},
};

type Failure = Box<dyn Error>;

fn main() -> Result<ExitCode, Failure> {
    let mut options = Options::parse();
    match options.role.take() {
        None => judge(&options),
        Some(Role::Worker { assignment }) => {
            worker::work(serde_json::from_str(&assignment)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Some(Role::Foreign { assignment }) => {
            foreign::work(serde_json::from_str(&assignment)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Some(Role::Spinner) => loop {
            std::hint::spin_loop();
        },
    }
}

fn judge(options: &Options) -> Result<ExitCode, Failure> {
    fs::create_dir_all(&options.output)?;

    let mut runs = Vec::new();
    for (schedule, store) in schedules(options)? {
        let other = match &schedule.beside {
            Some(commit) => Some(beside::build(commit, &options.output)?),
            None => None,
        };
        let other = other.as_deref();

        println!(
            "{}: seed {}, {} faults in {} s",
            schedule.store,
            schedule.seed,
            schedule.faults.len(),
            schedule.length / 1_000
        );
        println!("{:?}", schedule.work.setup);

        let path = options.output.join(format!("{}.schedule.json", schedule.store));
        write_schedule(&path, &schedule)?;
        println!("schedule: {}", path.display());

        let outcome = lab::run(&schedule, store, other);
        print_outcome(&options.output, &schedule, &outcome)?;
        if options.shrink && !outcome.violations.is_empty() {
            shrink(&options.output, &schedule, store, other, &outcome)?;
        }
        runs.push((schedule, outcome));
    }

    if let Some(path) = &options.json {
        json::write(path, &runs)?;
    }
    if let Some(path) = &options.append_rules {
        report::rules::append(path, &runs)?;
    }

    let broken = runs.iter().any(|(_, outcome)| !outcome.violations.is_empty());
    Ok(if broken { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn schedules(options: &Options) -> Result<Vec<(Schedule, &'static StoreEntry)>, Failure> {
    if let Some(path) = &options.schedule {
        let schedule: Schedule = serde_json::from_slice(&fs::read(path)?)?;
        let store = store::named(&schedule.store).ok_or("there is no such store")?;
        return Ok(vec![(schedule, store)]);
    }

    let seed = options.seed.unwrap_or_else(|| {
        let now = u64::try_from(clock::wall_micros()).unwrap_or(0);
        rand_chacha::ChaCha8Rng::seed_from_u64(now).next_u64() % SEEDS
    });
    let stores = stores(options)?;
    Ok(stores.into_iter().map(|store| (draw_schedule(options, store, seed), store)).collect())
}

/// The selected stores that support the other options.
fn stores(options: &Options) -> Result<Vec<&'static StoreEntry>, Failure> {
    let wanted = STORES.iter().filter(|store| {
        options.stores.is_empty() || options.stores.iter().any(|name| name == store.name)
    });
    let suits_quorum = options.sections.iter().all(|kind| kind.works_on_quorum());
    // A store in memory has one process.
    let wanted = wanted.filter(|store| options.beside.is_none() || !store.in_process);
    let wanted: Vec<_> = wanted.filter(|store| suits_quorum || !store.is_quorum()).collect();

    if options.beside.is_some() && (wanted.is_empty() || options.processes < 2) {
        return Err("--beside needs a store on a server, and two processes or more".into());
    }
    if wanted.is_empty() {
        return Err("a quorum has no readers, permits, tickets or recorded flights".into());
    }
    Ok(wanted)
}

fn draw_schedule(options: &Options, store: &StoreEntry, seed: u64) -> Schedule {
    let chosen = |kind: &Kind| options.faults.is_empty() || options.faults.contains(kind);
    let kinds: Vec<_> = store.kinds.iter().copied().filter(chosen).collect();
    let frame = Frame {
        store: store.name,
        length: (options.minutes * 60_000.0) as u64,
        pause: options.pause,
        processes: options.processes,
        callers: options.callers,
        foreigners: options.foreigners,
        keys: options.keys,
        sections: &options.sections,
        kinds: &kinds,
    };

    let mut schedule = Schedule::draw(seed, &frame);
    schedule.beside = options.beside.clone();

    let setup = &mut schedule.work.setup;
    setup.round_trip = options.round_trip.unwrap_or(setup.round_trip);
    setup.has_fair_callers &= !store.is_quorum();
    schedule
}

fn write_schedule(path: &Path, schedule: &Schedule) -> Result<(), Failure> {
    let text = serde_json::to_vec_pretty(schedule)?;
    Ok(fs::write(path, text)?)
}

fn print_outcome(output: &Path, schedule: &Schedule, outcome: &Outcome) -> Result<(), Failure> {
    print!("{}{}", table::table(schedule, outcome), table::violations(outcome));

    let path = output.join(format!("{}.svg", schedule.store));
    fs::write(&path, svg::timeline(schedule, outcome))?;
    println!("timeline: {}\n", path.display());
    Ok(())
}

fn shrink(
    output: &Path,
    schedule: &Schedule,
    store: &'static StoreEntry,
    other: Option<&Path>,
    outcome: &Outcome,
) -> Result<(), Failure> {
    let rules: Vec<_> = outcome.violations.iter().map(|violation| violation.rule).collect();
    let path = output.join(format!("{}.shortest.json", schedule.store));

    let mut written = Ok(());
    let shortest = shrink::shrink(
        schedule,
        |candidate| lab::fails(candidate, store, other, &rules),
        |shorter| {
            println!("a schedule of {} faults still fails", shorter.faults.len());
            written = write_schedule(&path, shorter);
        },
    );
    written?;

    println!("the shortest schedule that fails has {} faults:", shortest.faults.len());
    for planned in &shortest.faults {
        println!("  at {} ms for {} ms: {:?}", planned.at, planned.lasts, planned.fault);
    }
    println!("run it again: --schedule {}", path.display());
    Ok(())
}
