//! Stands for a server's replica. A real one would acknowledge in real time, so a proxy in front of
//! the server scripts the reply to `WAIT`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use test_support::{Proxy, RedisServer, Verdict};

pub(super) struct Replica {
    proxy: Proxy,
    lags: Arc<AtomicBool>,
}

impl Replica {
    pub(super) fn of(server: &RedisServer) -> Self {
        let lags = Arc::new(AtomicBool::new(false));

        let is_lagging = Arc::clone(&lags);
        let proxy = Proxy::with_rule(server.port(), move |command, _| match command {
            [name, ..] if name == "WAIT" => {
                let script = format!("return {}", u8::from(!is_lagging.load(SeqCst)));
                Verdict::Instead(vec!["EVAL".into(), script, "0".into()])
            }
            _ => Verdict::Pass,
        });

        Self { proxy, lags }
    }

    /// The port at which the processes reach the server.
    pub(super) fn port(&self) -> u16 {
        self.proxy.port()
    }

    pub(super) fn set_lag(&self, lags: bool) {
        self.lags.store(lags, SeqCst);
    }
}
