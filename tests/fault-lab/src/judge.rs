//! The judge's side of the worker connections. It records the history and holds the registers.

use std::{
    collections::{HashMap, HashSet},
    io::BufReader,
    mem,
    os::unix::net::{UnixListener, UnixStream},
    path::Path,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use crate::{
    clock,
    history::{History, Landed, Refused, Section},
    registers::{Registers, Update},
    wire::{self, Begun, Order, Report},
};

/// Collects the state of a run in progress.
#[derive(Debug)]
pub(crate) struct Judge {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    history: History,
    registers: Registers,
    /// The processes that are connected.
    links: HashMap<u16, Link>,
    /// The IDs of the processes that ended before they were ordered to exit.
    dead: HashSet<u32>,
    exiting: bool,
}

#[derive(Debug)]
struct Link {
    incarnation: u32,
    idle: bool,
    /// The last step of an idle period that the process has completed.
    step: Option<u32>,
    writer: UnixStream,
}

/// The state of a connection's reader.
struct Reader {
    process: u16,
    incarnation: u32,
    /// The index of each section that is open.
    open: HashMap<u64, usize>,
}

impl Judge {
    /// Listens on a socket at `path`.
    pub(crate) fn listen(path: &Path) -> Self {
        let listener = UnixListener::bind(path).expect("the directory is new");
        let shared = Arc::new(Shared::default());
        {
            let mut state = shared.state();
            state.history.began = clock::now();
            let began_micros = i64::try_from(state.history.began / 1_000).unwrap_or(i64::MAX);
            state.history.wall = clock::wall_micros() - began_micros;
        }

        thread::spawn({
            let shared = Arc::clone(&shared);
            move || {
                for stream in listener.incoming().flatten() {
                    let shared = Arc::clone(&shared);
                    thread::spawn(move || shared.serve(stream));
                }
            }
        });

        Self { shared }
    }

    /// Gives access to the history.
    pub(crate) fn with<R>(&self, look: impl FnOnce(&mut History) -> R) -> R {
        look(&mut self.shared.state().history)
    }

    /// Sends an order to one process, or to all. Dead processes are skipped.
    pub(crate) fn send_order(&self, process: Option<u16>, order: &Order) {
        let mut state = self.shared.state();
        state.exiting |= *order == Order::Exit;

        let recipients =
            state.links.iter().filter(|(other, _)| process.is_none_or(|one| one == **other));
        for (_, link) in recipients {
            let _ = wire::send(&link.writer, order);
        }
    }

    /// Waits until that many processes are connected.
    pub(crate) fn wait_for_links(&self, links: usize, timeout: Duration) -> bool {
        self.wait(timeout, |state| state.links.len() >= links)
    }

    /// Waits until a process of this incarnation is connected.
    pub(crate) fn wait_for(&self, process: u16, incarnation: u32, timeout: Duration) -> bool {
        self.wait(timeout, |state| {
            state.links.get(&process).is_some_and(|link| link.incarnation == incarnation)
        })
    }

    /// Waits until these processes have completed a step of an idle period. Returns those that have
    /// not.
    pub(crate) fn wait_for_step(
        &self,
        processes: &[u16],
        step: u32,
        timeout: Duration,
    ) -> Vec<u16> {
        let late = |state: &State| -> Vec<u16> {
            let step_of = |process| state.links.get(process).and_then(|link| link.step);
            processes.iter().filter(|process| step_of(process) != Some(step)).copied().collect()
        };

        self.wait(timeout, |state| late(state).is_empty());
        late(&self.shared.state())
    }

    /// Waits until the processes have finished all work. Returns the names of those that have not.
    pub(crate) fn wait_until_idle(&self, timeout: Duration) -> Vec<String> {
        self.wait(timeout, |state| state.links.values().all(|link| link.idle));

        let state = self.shared.state();
        let busy = state.links.iter().filter(|(_, link)| !link.idle);
        busy.map(|(process, _)| format!("process {process} does not finish its work")).collect()
    }

    /// Waits until the processes have exited. Returns the names of those that have not.
    pub(crate) fn wait_until_gone(&self, timeout: Duration) -> Vec<String> {
        self.wait(timeout, |state| state.links.is_empty());
        let state = self.shared.state();
        state.links.keys().map(|process| format!("process {process} does not exit")).collect()
    }

    /// The IDs of the processes that were killed.
    pub(crate) fn dead(&self) -> HashSet<u32> {
        self.shared.state().dead.clone()
    }

    fn wait(&self, timeout: Duration, done: impl Fn(&State) -> bool) -> bool {
        let until = Instant::now() + timeout;
        let mut state = self.shared.state();

        while !done(&state) {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }

            let waited = self.shared.changed.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }

    /// Consumes the judge and returns the history.
    pub(crate) fn finish(self) -> History {
        let mut history = mem::take(&mut self.shared.state().history);
        history.ended = clock::now();

        for section in &mut history.sections {
            section.closed = true;
        }
        history
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, stream: UnixStream) {
        let Ok(writer) = stream.try_clone() else { return };
        let mut stream = BufReader::new(stream);
        let Ok(Report::Hello { process, incarnation, pid }) = wire::receive(&mut stream) else {
            return;
        };

        let Ok(responses) = writer.try_clone() else { return };
        let link = Link { incarnation, idle: false, step: None, writer };
        self.state().links.insert(process, link);
        self.changed.notify_all();

        let mut reader = Reader { process, incarnation, open: HashMap::new() };
        while let Ok(report) = wire::receive(&mut stream) {
            let response = reader.take(report, &mut self.state());
            self.changed.notify_all();
            if let Some(response) = response
                && wire::send(&responses, &response).is_err()
            {
                // Reports that the process sent before it exited still count.
                continue;
            }
        }

        self.disconnect(reader, pid);
    }

    fn disconnect(&self, reader: Reader, pid: u32) {
        let Reader { process, incarnation, open } = reader;
        let mut state = self.state();

        for section in open.into_values() {
            state.history.sections[section].closed = true;
        }
        if state.links.get(&process).is_some_and(|link| link.incarnation == incarnation) {
            state.links.remove(&process);
        }
        if !state.exiting {
            state.dead.insert(pid);
        }

        self.changed.notify_all();
    }
}

impl Reader {
    fn open_section(&mut self, section: u64, begun: Begun, history: &mut History) {
        let Self { process, incarnation, .. } = *self;
        self.open.insert(section, history.sections.len());
        history.sections.push(Section {
            process,
            incarnation,
            begun,
            end: None,
            lost: false,
            closed: false,
        });
    }

    fn take(&mut self, report: Report, state: &mut State) -> Option<Order> {
        let State { history, registers, links, .. } = state;

        match report {
            Report::Hello { .. } => None,
            Report::Begin { section, begun } => {
                let Begun { key, token, .. } = begun;
                self.open_section(section, begun, history);

                let (fenced, unfenced) = registers.read(key, token);
                Some(Order::Registers { section, fenced, unfenced })
            }
            Report::Claim { section, valid_until } => {
                let index = *self.open.get(&section)?;
                history.sections[index].claim(valid_until);
                None
            }
            Report::Write { section, valid_until, fenced, unfenced } => {
                let index = *self.open.get(&section)?;
                let open = &mut history.sections[index];
                open.claim(valid_until);

                let Begun { key, token, .. } = open.begun;
                let at = clock::now();
                let late = at >= open.valid_until;
                let update = Update { section: index, token, fenced, unfenced, late, at };

                let lost = registers.write(key, &update, &mut history.registers);
                history.lost_updates.extend(lost);
                Some(Order::Written { section })
            }
            Report::End { section, at, valid_until, lost } => {
                let index = self.open.remove(&section)?;
                let open = &mut history.sections[index];

                open.claim(valid_until);
                open.end = Some(at);
                open.lost = lost;
                open.closed = true;
                None
            }
            Report::Refused { key, called, returned, bound, reason } => {
                let process = self.process;
                history.refused.push(Refused { process, key, called, returned, bound, reason });
                None
            }
            Report::Landed { key, called, value } => {
                history.landed.push(Landed { process: self.process, key, called, value });
                None
            }
            Report::Invalidated(invalidation) => {
                history.invalidations.push(invalidation);
                None
            }
            Report::Escaped(escape) => {
                history.escapes.push(escape);
                None
            }
            Report::Abandoned(ticket) => {
                history.abandoned.push(ticket);
                None
            }
            Report::Combined(call) => {
                history.combined.push(call);
                None
            }
            Report::FleetGroup(group) => {
                history.fleet_groups.push(group);
                None
            }
            Report::FleetCall(call) => {
                history.fleet_calls.push(call);
                None
            }
            Report::Done { step, tries } => {
                history.first_tries.extend(tries);
                links.get_mut(&self.process)?.step = Some(step);
                None
            }
            Report::Lag { from, until } => {
                history.lags.entry(self.process).or_default().push((from, until));
                None
            }
            Report::Idle { stats, left } => {
                history.stats.add(&stats);

                let process = self.process;
                let left = left.into_iter().map(|left| format!("process {process}: {left}"));
                history.left.extend(left);

                if let Some(link) = links.get_mut(&process) {
                    link.idle = true;
                }
                None
            }
        }
    }
}
