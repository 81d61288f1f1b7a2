//! The connection of a process to the judge, and the sections that it reports.

use std::{
    collections::HashMap,
    io::{self, BufReader},
    os::unix::net::UnixStream,
    process,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use tokio::sync::oneshot;

use crate::{
    clock,
    wire::{self, Assignment, Begun, Order, Report},
};

#[derive(Debug)]
pub(crate) struct Link {
    writer: Mutex<UnixStream>,
    /// The sections that wait for the judge's reply.
    waiting: Mutex<HashMap<u64, oneshot::Sender<Order>>>,
    next: AtomicU64,
}

/// A running section. Dropping it reports the section's end, so it must be dropped before the lock
/// is released.
#[derive(Debug)]
pub(crate) struct Running {
    link: Arc<Link>,
    id: u64,
    valid_until: u64,
    lost: bool,
}

/// What a section has read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    fenced: Option<u64>,
    unfenced: u64,
}

impl Link {
    /// Connects to the judge. `on_order` receives the orders that are not replies. The process
    /// exits when the judge disconnects.
    pub(crate) fn open(
        assignment: &Assignment,
        on_order: impl Fn(Order) + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        let stream = UnixStream::connect(&assignment.socket)?;
        let reader = stream.try_clone()?;
        let link = Arc::new(Self {
            writer: Mutex::new(stream),
            waiting: Mutex::default(),
            next: AtomicU64::new(0),
        });

        let Assignment { process, incarnation, .. } = *assignment;
        link.send(&Report::Hello { process, incarnation, pid: process::id() });

        let receiver = Arc::clone(&link);
        thread::spawn(move || {
            receiver.receive_orders(reader, &on_order);
            process::exit(1);
        });
        Ok(link)
    }

    /// Returns when the judge disconnects.
    fn receive_orders(&self, stream: UnixStream, on_order: &impl Fn(Order)) {
        let mut reader = BufReader::new(stream);
        while let Ok(order) = wire::receive(&mut reader) {
            match order {
                Order::Registers { section, .. } | Order::Written { section } => {
                    if let Some(response) = self.waiting().remove(&section) {
                        let _ = response.send(order);
                    }
                }
                other => on_order(other),
            }
        }
    }

    /// Sends a report. Reports are written in the order of the calls, each before its call returns.
    pub(crate) fn send(&self, report: &Report) {
        let writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        // If the judge is gone, the reader exits the process.
        let _ = wire::send(&*writer, report);
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<Order>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn request(&self, section: u64, report: &Report) -> oneshot::Receiver<Order> {
        let (sender, receiver) = oneshot::channel();
        self.waiting().insert(section, sender);
        self.send(report);
        receiver
    }

    /// Reports that a section has begun. The reply has the values of the registers.
    pub(crate) fn begin(self: &Arc<Self>, begun: Begun) -> (Running, oneshot::Receiver<Order>) {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let valid_until = begun.valid_until;
        let response = self.request(id, &Report::Begin { section: id, begun });

        let running = Running { link: Arc::clone(self), id, valid_until, lost: false };
        (running, response)
    }
}

impl Running {
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn read(order: Result<Order, oneshot::error::RecvError>) -> Option<Read> {
        match order {
            Ok(Order::Registers { fenced, unfenced, .. }) => Some(Read { fenced, unfenced }),
            _ => None,
        }
    }

    /// Reports that the lease's validity has been extended.
    pub(crate) fn claim(&mut self, valid_until: u64) {
        if valid_until > self.valid_until {
            self.valid_until = valid_until;
            self.link.send(&Report::Claim { section: self.id, valid_until });
        }
    }

    /// Writes an update of the values that were read. The caller must await the reply before it
    /// releases the lock.
    pub(crate) fn write(&mut self, read: Read, valid_until: u64) -> oneshot::Receiver<Order> {
        self.valid_until = self.valid_until.max(valid_until);

        let Read { fenced, unfenced } = read;
        let valid_until = self.valid_until;
        let report = Report::Write { section: self.id, valid_until, fenced, unfenced };
        self.link.request(self.id, &report)
    }

    pub(crate) fn lost(&mut self) {
        self.lost = true;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.link.waiting().remove(&self.id);
        let Self { id: section, valid_until, lost, .. } = *self;
        self.link.send(&Report::End { section, at: clock::now(), valid_until, lost });
    }
}
