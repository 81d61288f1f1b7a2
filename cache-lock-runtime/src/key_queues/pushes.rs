//! Pushes on their way to the machine: from the driver's inbox, and as echoes from the connection of a caller's runtime.

use std::{collections::VecDeque, sync::Arc};

use super::{KeyQueues, early_wake};
use crate::{
    clock::Instant,
    key::LockKey,
    mutex::Mutex,
    owner::OwnerToken,
    protocol::{
        machine::Machine,
        messages::{EchoSource, Inbox, Push, Transfer},
    },
    unharmed::unharmed,
};

/// The most echoes that a manager remembers. The push of an older one costs a needless release.
const REMEMBERED: usize = 64;

/// The echoes that have taken effect ahead of their pushes, by key and serial number of the token. A short section may
/// be over before the driver receives the push, and the driver would release the token a second time.
#[derive(Debug, Default)]
pub(super) struct EarlyEchoes(Mutex<VecDeque<(LockKey, u64)>>);

impl EarlyEchoes {
    fn remember(&self, key: &LockKey, serial: u64) {
        let mut echoes = self.0.lock();
        if echoes.len() == REMEMBERED {
            echoes.pop_front();
        }
        echoes.push_back((key.clone(), serial));
    }

    fn take(&self, key: &LockKey, serial: u64) -> bool {
        let mut echoes = self.0.lock();
        let place = echoes.iter().position(|echo| echo.1 == serial && echo.0 == *key);
        place.and_then(|place| echoes.remove(place)).is_some()
    }
}

impl KeyQueues {
    /// Reads the pushes until the store ends. For the driver.
    pub(crate) async fn read_pushes(self: Arc<Self>, mut inbox: Inbox) {
        let queues = Arc::downgrade(&self);
        self.store.read_echoes(Box::new(move |source, push| {
            if let Some(queues) = queues.upgrade() {
                unharmed(|| queues.echoed(source, push));
            }
        }));
        while let Some(push) = inbox.recv().await {
            unharmed(|| self.pushed(push));
        }
    }

    pub(super) fn pushed(self: &Arc<Self>, push: Push) {
        match push {
            Push::Grant { key, token } => self.granted(&key, &token, None),
            Push::Demand { key, token } => {
                self.at_token(&key, &token, |machine, token| machine.demanded(token));
            }
            Push::Yielded { key, token } => {
                self.at_token(&key, &token, |machine, token| machine.yielded(token));
            }
            Push::Transfer { key, token, secret, numbers } => {
                if let Some(entry) = self.keys.get(&key) {
                    early_wake::wake_leader(&entry);
                }
                self.granted(&key, &token, Some(Transfer { secret, numbers }));
            }
            Push::Missed => {
                for entry in self.keys.all() {
                    self.at(&entry, |machine| machine.missed_pushes());
                }
            }
        }
    }

    /// Runs in the task of the connection that has received the echo.
    fn echoed(self: &Arc<Self>, source: EchoSource, push: Push) {
        let (key, token, transfer) = match push {
            Push::Grant { key, token } => (key, token, None),
            Push::Transfer { key, token, secret, numbers } => {
                (key, token, Some(Transfer { secret, numbers }))
            }
            Push::Demand { .. } | Push::Yielded { .. } | Push::Missed => return,
        };
        self.at_token(&key, &token, |machine, token| {
            let serial = token.serial();
            // Under the key's lock, so the driver's push finds the effect and its record together.
            if machine.echoed(source, token, transfer) {
                self.early_echoes.remember(&key, serial);
            }
        });
    }

    /// The driver has received a grant or a transfer.
    fn granted(self: &Arc<Self>, key: &LockKey, token: &str, transfer: Option<Transfer>) {
        self.at_token(key, token, |machine, token| {
            if self.early_echoes.take(key, token.serial()) {
                machine.follow_echo(token);
            } else {
                machine.pushed(token, transfer);
            }
        });
    }

    /// An event about a token of this manager.
    fn at_token(
        self: &Arc<Self>,
        key: &LockKey,
        token: &str,
        event: impl FnOnce(&mut Machine<'_>, OwnerToken),
    ) {
        if let Some(token) = self.tokens.read(token) {
            self.at_key(key, Instant::now(), |_, machine| event(machine, token));
        }
    }
}
