//! The idle period around a change of the topology: the workers go idle, the cluster changes, and
//! they make their first tries.

use std::time::Duration;

use super::Lab;
use crate::{
    schedule::{Paused, Planned},
    wire::Order,
};

/// Far more than a worker needs for a step, whose calls all have timeouts.
const STEP: Duration = Duration::from_secs(40);

impl Lab<'_> {
    pub(super) fn change_while_idle(&mut self, index: usize, planned: &Planned, paused: Paused) {
        let Some(tags) = self.backend.tags(planned.fault) else { return };
        let step = 2 * index as u32;

        self.complete_step(step, |process| Order::Idle {
            step,
            tags: tags.clone(),
            pauses_callers: paused.includes(process),
        });

        let loss = self.backend.begin(planned);
        self.lose(loss);

        self.complete_step(step + 1, |_| Order::Try { step: step + 1 });
    }

    fn complete_step(&self, step: u32, order: impl Fn(u16) -> Order) {
        let processes: Vec<_> = (0..self.schedule.work.processes).collect();

        for &process in &processes {
            self.judge.send_order(Some(process), &order(process));
        }

        for process in self.judge.wait_for_step(&processes, step, STEP) {
            let text = format!("process {process} did not complete {:?}", order(process));
            self.judge.with(|history| history.stuck.push(text));
        }
    }
}
