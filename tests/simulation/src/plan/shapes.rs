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

    /// Each of three processes runs bodies on a key of its own, and all records vanish. No other
    /// caller makes a manager check its lock, so only the releases find that.
    pub(super) fn make_eviction_of_bodies(&mut self, random: &mut Rng) {
        self.make_eviction(random);
        self.setup.kinds = vec![Kind::Fenced];

        let forms = [Form::Body, Form::BodyWithToken, Form::WrappedBody];
        self.jobs = (0..3)
            .map(|process| {
                let keys = vec![Key::lock(process as u8)];
                let form = forms[process];
                let template = self.patient_request(process);
                let request = Request { kind: Kind::Fenced, keys, form, hold: 120, ..template };
                Job { at: 0, times: 10, request }
            })
            .collect();
    }

    /// Two processes get twice the calls that one key can serve, from clients that wait a second.
    pub(super) fn make_overload(&mut self, random: &mut Rng) {
        self.setup.latencies = (0..2).map(|_| vec![random.u64(..=1)]).collect();
        self.setup.kinds = vec![Kind::Fenced];
        self.setup.is_overloaded = true;
        self.faults.clear();

        let template = Request {
            kind: Kind::Fenced,
            keys: vec![Key::lock(0)],
            form: pick(random, &[Form::Body, Form::WrappedBody]),
            manner: Manner::CancelsAfter(1000),
            hold: 50,
            ..self.patient_request(0)
        };
        self.jobs = (0..400)
            .map(|number| {
                let request = Request { process: random.usize(..2), ..template.clone() };
                Job { at: 25 * number, times: 1, request }
            })
            .collect();
    }

    fn patient_request(&self, process: usize) -> Request {
        let request = self.jobs[0].request.clone();
        Request { process, timeout: 8000, hold: 20, manner: Manner::Awaits, ..request }
    }
}
