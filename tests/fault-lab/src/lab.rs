//! One run: starts the servers and processes, executes the schedule, and checks the history.

mod idle;

use std::{
    collections::{HashMap, HashSet},
    iter,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressStyle};
use test_support::TempDir;

use crate::{
    checks::{self, Coverage, Rule, Run, Violation},
    clock::{self, millis},
    crew::{self, FOREIGN, Member, Spinners, WORKER},
    history::{History, Loss, Span},
    judge::Judge,
    jumping_clock::JumpingClock,
    schedule::{Fault, Kind, Planned, Schedule, TAIL},
    store::{Backend, StoreEntry},
    wire::{Assignment, Order},
};

/// How often the history is checked during a run.
const LOOK: Duration = Duration::from_secs(2);
/// If injecting a fault takes longer than this, the later faults are postponed. Otherwise a busy
/// machine would get them all at once.
const LONGEST: Duration = Duration::from_millis(500);
/// Sections older than this were covered by an earlier check.
const LOOK_BACK: u64 = millis(15_000);
const START: Duration = Duration::from_secs(30);
/// A process has 20 s to release everything, and its calls return before that.
const END: Duration = Duration::from_secs(40);

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) history: History,
    pub(crate) violations: Vec<Violation>,
    pub(crate) coverage: Vec<Coverage>,
}

/// A run in progress.
struct Lab<'a> {
    schedule: &'a Schedule,
    store: &'static StoreEntry,
    judge: Judge,
    backend: Box<dyn Backend>,
    crew: Vec<Member>,
    clocks: Vec<JumpingClock>,
    killed: HashSet<u32>,
    spinners: HashMap<usize, Spinners>,
    /// The start time of each active fault.
    begun: HashMap<usize, u64>,
    bar: ProgressBar,
}

/// A scheduled event.
#[derive(Clone, Copy)]
enum Event {
    Begin(usize),
    End(usize),
}

/// `other`: the program of the commit that the schedule names.
pub(crate) fn run(
    schedule: &Schedule,
    store: &'static StoreEntry,
    other: Option<&Path>,
) -> Outcome {
    let dir = TempDir::new("fault-lab");
    let mut lab = Lab::start(schedule, store, other, &dir.join("judge"));
    let early = lab.execute();
    let history = History { is_quorum: store.is_quorum(), ..lab.end(early) };

    let mut violations = checks::check(&history);
    if !early {
        violations.extend(checks::check_recovery(&history, workers(schedule, store)));
        violations.extend(checks::check_shares(&history, schedule));
    }

    let changes_topology = store.kinds.contains(&Kind::Topology);
    let run = Run { schedule, in_process: store.in_process, changes_topology, is_complete: !early };
    let coverage = checks::coverage(&history, run);
    Outcome { history, violations, coverage }
}

/// The number of processes that lock with the library.
fn workers(schedule: &Schedule, store: &StoreEntry) -> u16 {
    if store.in_process { 1 } else { schedule.work.processes }
}

/// The beginning and the end of each fault, sorted by time.
fn events(schedule: &Schedule) -> Vec<(u64, Event)> {
    let mut events = Vec::new();
    for (index, planned) in schedule.faults.iter().enumerate() {
        events.push((planned.at, Event::Begin(index)));
        events.push((planned.end(), Event::End(index)));
    }

    // The sort is stable, so a fault of zero length begins before it ends.
    events.sort_by_key(|(at, _)| *at);
    events
}

fn bar(schedule: &Schedule) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix:8} [{wide_bar}] {msg}").expect("it is one");
    let bar = ProgressBar::new(schedule.length).with_style(style);
    bar.set_prefix(schedule.store.clone());
    bar
}

impl<'a> Lab<'a> {
    /// Starts the servers and the processes, and waits until the processes have connected.
    fn start(
        schedule: &'a Schedule,
        store: &'static StoreEntry,
        other: Option<&Path>,
        socket: &Path,
    ) -> Self {
        let work = &schedule.work;
        let processes = workers(schedule, store);
        let foreigners = if store.has_foreigners { work.foreigners } else { 0 };
        let backend = (store.start)(processes + foreigners, work.setup);

        let clocks: Vec<_> =
            iter::repeat_with(JumpingClock::new).take(usize::from(processes)).flatten().collect();
        if clocks.is_empty() {
            test_support::leave_out("clock jumps need Linux and a C compiler");
        }

        let judge = Judge::listen(socket);
        let mut crew = Vec::new();
        for process in 0..processes + foreigners {
            let foreign = process >= processes;
            let clock = clocks.get(usize::from(process));
            let assignment = Assignment {
                socket: socket.display().to_string(),
                process,
                incarnation: 0,
                seed: schedule.seed,
                store: schedule.store.clone(),
                url: backend.url(process, foreign),
                variables: clock.map_or(Vec::new(), JumpingClock::variables),
                work: work.clone(),
            };

            let program = other.filter(|_| schedule.runs_other_commit(process));
            let role = if foreign { FOREIGN } else { WORKER };
            crew.push(Member::start(program, role, assignment));
        }

        let connected = judge.wait_for_links(crew.len(), START);
        assert!(connected, "the processes did not start:\n{}", crew[0].log());

        Self {
            schedule,
            store,
            judge,
            backend,
            crew,
            clocks,
            killed: HashSet::new(),
            spinners: HashMap::new(),
            begun: HashMap::new(),
            bar: bar(schedule),
        }
    }

    /// Executes the schedule. Returns true if a violation stopped the run.
    fn execute(&mut self) -> bool {
        let mut events = events(self.schedule).into_iter().peekable();
        let mut length = Duration::from_millis(self.schedule.length);

        let mut began = Instant::now();
        self.judge.with(|history| history.began = clock::now());
        let mut looked = Instant::now();

        while events.peek().is_some() || began.elapsed() < length {
            while let Some((_, event)) =
                events.next_if(|(at, _)| Duration::from_millis(*at) <= began.elapsed())
            {
                let due = Instant::now();
                match event {
                    Event::Begin(index) => self.begin(index),
                    Event::End(index) => self.end_fault(index),
                }
                began += due.elapsed().saturating_sub(LONGEST);

                if events.peek().is_none() {
                    self.heal();
                    // On a busy machine faults may come late.
                    length = length.max(began.elapsed() + Duration::from_millis(TAIL));
                }
            }

            if looked.elapsed() >= LOOK {
                looked = Instant::now();
                if self.look(began.elapsed().as_millis() as u64) {
                    self.bar.abandon();
                    return true;
                }
            }

            let next = events.peek().map_or(u64::MAX, |(at, _)| *at);
            let pause = next.saturating_sub(began.elapsed().as_millis() as u64).min(100);
            sleep(Duration::from_millis(pause));
        }

        self.bar.finish_and_clear();
        false
    }

    fn look(&self, elapsed: u64) -> bool {
        let since = clock::now().saturating_sub(LOOK_BACK);
        let (sections, faults, found) = self.judge.with(|history| {
            let found = checks::check_since(history, since);
            (history.sections.len(), history.faults.len(), !found.is_empty())
        });

        self.bar.set_position(elapsed);
        self.bar.set_message(format!("{sections} sections, {faults} faults"));
        found
    }

    /// Returns a fault with the index of the process that it hits. A memory store has one process,
    /// whichever index was drawn.
    fn planned(&self, index: usize) -> Planned {
        let mut planned = self.schedule.faults[index];
        if let Fault::Kill { process }
        | Fault::Stop { process }
        | Fault::Block { process }
        | Fault::ProcessClock { process, .. } = &mut planned.fault
        {
            *process %= self.crew.len() as u16;
        }

        planned
    }

    fn begin(&mut self, index: usize) {
        let planned = self.planned(index);
        let from = clock::now();
        self.begun.insert(index, from);

        match planned.fault {
            Fault::Kill { process } => self.kill(process),
            Fault::Stop { process } => self.member(process).signal("STOP"),
            Fault::Block { process } => {
                self.judge.send_order(Some(process), &Order::Block { millis: planned.lasts });
            }
            Fault::Spin => drop(self.spinners.insert(index, Spinners::start())),
            Fault::ProcessClock { process, millis } => {
                if let Some(clock) = self.clock(process) {
                    clock.set(millis);
                    clock.suspend(millis.abs());
                }
                // The process's leases expire earlier than it has reported.
                if cfg!(rustix_use_libc) {
                    self.lose(Some(Loss { from, until: clock::now() }));
                }
            }
            Fault::ScaleOut(change) | Fault::ScaleIn(change) | Fault::ReplacePrimary(change) => {
                self.change_while_idle(index, &planned, change.paused);
            }
            _ => {
                let loss = self.backend.begin(&planned);
                self.lose(loss);
            }
        }
    }

    fn end_fault(&mut self, index: usize) {
        let Planned { fault, .. } = self.planned(index);
        match fault {
            Fault::Stop { process } => self.member(process).signal("CONT"),
            Fault::Spin => drop(self.spinners.remove(&index)),
            Fault::ProcessClock { process, .. } => {
                if let Some(clock) = self.clock(process) {
                    clock.set(0);
                }
            }
            _ => {
                let loss = self.backend.end(fault);
                self.lose(loss);
            }
        }

        let until = clock::now();
        let from = self.begun.remove(&index).unwrap_or(until);
        self.judge.with(|history| {
            history.faults.push(Span { fault, from, until });
            // The process may be killed before it reports the lag.
            if let Fault::Stop { process } = fault {
                history.lags.entry(process).or_default().push((from, until));
            }
        });
    }

    fn lose(&self, loss: Option<Loss>) {
        self.judge.with(|history| history.losses.extend(loss));
    }

    fn member(&self, process: u16) -> &Member {
        &self.crew[usize::from(process)]
    }

    fn clock(&mut self, process: u16) -> Option<&mut JumpingClock> {
        let clocks = self.clocks.len();
        self.clocks.get_mut(usize::from(process).checked_rem(clocks)?)
    }

    fn kill(&mut self, process: u16) {
        let from = clock::now();
        let index = usize::from(process);
        self.killed.insert(self.crew[index].id());
        self.crew[index].replace();

        let incarnation = self.crew[index].incarnation();
        self.judge.wait_for(process, incarnation, START);

        if self.store.in_process {
            // The memory store is lost with its process.
            self.lose(Some(Loss { from, until: clock::now() }));
        }
    }

    /// Ends all active faults and their effects.
    fn heal(&mut self) {
        self.spinners.clear();
        for member in &self.crew {
            member.signal("CONT");
        }

        let loss = self.backend.heal();
        self.lose(loss);
    }

    fn end(mut self, early: bool) -> History {
        if early {
            // Active faults must be in the history, since they excuse slow callers.
            let open: Vec<_> = self.begun.keys().copied().collect();
            for index in open {
                self.end_fault(index);
            }
            self.heal();
        }

        self.judge.send_order(None, &Order::Finish);
        let mut stuck = self.judge.wait_until_idle(END);

        let dead = self.judge.dead();
        for process in crew::unexpected(&dead, &self.killed) {
            let member = self.crew.iter().find(|member| member.id() == process);
            let log = member.map_or(String::new(), Member::log);
            stuck.push(format!("process number {process} died: {log}"));
        }

        let left = self.backend.left(&self.killed);
        self.judge.send_order(None, &Order::Exit);
        stuck.extend(self.judge.wait_until_gone(END));

        let mut history = self.judge.finish();
        history.strangers = self.backend.strangers();
        history.left.extend(left);
        history.stuck.extend(stuck);
        history
    }
}

/// Whether a run of the schedule violates one of these rules.
pub(crate) fn fails(
    schedule: &Schedule,
    store: &'static StoreEntry,
    other: Option<&Path>,
    rules: &[Rule],
) -> bool {
    let outcome = run(schedule, store, other);
    outcome.violations.iter().any(|violation| rules.contains(&violation.rule))
}
