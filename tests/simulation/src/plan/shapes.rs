//! Situations that independent choices would hardly ever produce.

use fastrand::Rng;

use super::{Fault, FaultKind, Form, Job, Key, Kind, Manner, Plan, Request, pick};
use crate::time::Span;

impl Plan {
    /// Many processes wait for one key, and half of them lose their network together.
    pub(super) fn make_crowd(&mut self, random: &mut Rng) {
        let processes = random.usize(16..=24);
        self.setup.latencies = (0..processes).map(|_| vec![random.u64(..=2)]).collect();

        self.jobs = (0..processes)
            .map(|process| {
                let request = Request { hold: 120, ..self.patient_request(process) };
                Job { at: random.u64(..100), times: 4, request }
            })
            .collect();

        let kind = pick(random, &[FaultKind::Silence, FaultKind::Stall]);
        let span = Span::at(random.u64(300..1000)).extended(15_000);
        self.faults = vec![Fault::on_first_server(kind, span, (0..processes / 2).collect())];
    }

    /// A process beside the servers is always busy, and a distant one calls now and then.
    pub(super) fn make_visit(&mut self, random: &mut Rng) {
        let latencies = [0, random.u64(3..=10)];
        self.setup.latencies = latencies.map(|latency| vec![latency; self.setup.servers]).to_vec();

        let busy = [0, 1].map(|at| Job { at, times: 60, request: self.patient_request(0) });
        let visits = [100, 700].map(|at| Job { at, times: 1, request: self.patient_request(1) });
        self.jobs = [busy, visits].concat();
        self.faults.clear();
    }

    /// Each of ten payments is a recorded flight that three processes request. A short fault hits
    /// the first two at a random step after the acquisition.
    pub(super) fn make_payments(&mut self, random: &mut Rng) {
        use FaultKind::{LateReplies, LostReplies, Refusal, Silence, Stall};

        self.setup.latencies = vec![vec![random.u64(10..=20)]; 3];
        let round_trip = self.setup.round_trip(0);
        self.setup.kinds = vec![Kind::RecordedFlight];
        self.setup.lease = 10_000;
        let template = Request {
            kind: Kind::RecordedFlight,
            expire: self.setup.lease,
            ..self.patient_request(0)
        };

        self.jobs.clear();
        self.faults.clear();
        for number in 0..10 {
            let at = 1000 + 6000 * u64::from(number);
            for (process, delay) in [0, 10, 3000].into_iter().enumerate() {
                let keys = vec![Key::recorded(number)];
                let request = Request { process, keys, ..template.clone() };
                self.jobs.push(Job { at: at + delay, times: 1, request });
            }

            let kind = pick(random, &[Refusal, Stall, Silence, LateReplies, LostReplies]);
            let from = at + random.u64(2 * round_trip..7 * round_trip);
            let span = Span::at(from).extended(pick(random, &[300, 1500]));
            self.faults.push(Fault::on_first_server(kind, span, vec![0, 1]));
        }
    }

    /// Three processes keep trying one key, whose record vanishes long before its first renewal.
    pub(super) fn make_eviction(&mut self, random: &mut Rng) {
        self.setup.latencies = (0..3).map(|_| vec![random.u64(..=2)]).collect();

        self.jobs = (0..60)
            .map(|number| {
                let request = Request { timeout: 0, hold: 120, ..self.patient_request(number % 3) };
                Job { at: 20 * number as u64, times: 1, request }
            })
            .collect();

        let span = Span::at(random.u64(200..1000));
        self.faults = vec![Fault::on_first_server(FaultKind::Flush, span, vec![0, 1, 2])];
    }

    /// The same with bodies that use no fencing token, whose calls have to report the loss.
    pub(super) fn make_eviction_of_bodies(&mut self, random: &mut Rng) {
        self.setup.kinds = vec![Kind::Fenced];
        let first = &mut self.jobs[0].request;
        *first = Request {
            kind: Kind::Fenced,
            keys: vec![Key::lock(0)],
            form: Form::Body,
            ..first.clone()
        };

        self.make_eviction(random);
    }

    fn patient_request(&self, process: usize) -> Request {
        let request = self.jobs[0].request.clone();
        Request { process, timeout: 8000, hold: 20, manner: Manner::Awaits, ..request }
    }
}
