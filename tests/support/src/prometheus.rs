use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::port::free_port;
use crate::process::Process;
use crate::temp_dir::TempDir;
use crate::wait::wait_until;

const TARGETS: &str = "targets.json";

/// A private Prometheus on a free port of 127.0.0.1. It scrapes its targets and evaluates its rules
/// twice a second.
#[derive(Debug)]
pub struct Prometheus {
    // Declared before `dir`, so that the process is killed before its directory is removed.
    _process: Process,
    dir: TempDir,
    port: u16,
}

impl Prometheus {
    /// Starts a server with these rules, and waits until it listens.
    ///
    /// # Panics
    /// When prometheus is missing or does not start.
    #[must_use]
    pub fn start(rules: &Path) -> Self {
        loop {
            let dir = TempDir::new("prometheus");
            let port = free_port();
            let config = format!(
                "global: {{ scrape_interval: 500ms, scrape_timeout: 500ms, evaluation_interval: 500ms }}\n\
                 rule_files: [{rules:?}]\n\
                 scrape_configs:\n\
                 - job_name: tests\n  \
                   file_sd_configs: [{{ files: [{TARGETS}], refresh_interval: 1s }}]\n"
            );
            fs::write(dir.join("prometheus.yml"), config).expect("the directory is writable");
            let mut command = Command::new("prometheus");
            command
                .arg(format!("--config.file={}", dir.join("prometheus.yml").display()))
                .arg(format!("--storage.tsdb.path={}", dir.join("data").display()))
                .arg(format!("--web.listen-address=127.0.0.1:{port}"))
                .current_dir(dir.path());
            let mut process = Process::spawn(command, dir.path());

            // A connection to the port could reach another test's server.
            wait_until("Prometheus listens", || {
                let log = fs::read_to_string(dir.join("err.log")).unwrap_or_default();
                !process.is_running() || log.contains("Server is ready to receive web requests")
            });
            if process.is_running() {
                return Self { _process: process, dir, port };
            }
            let log = dir.log_tail("err.log");
            // Another process took the port first.
            assert!(log.contains("address already in use"), "prometheus did not start:\n{log}");
        }
    }

    /// The address on which the server listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The path of the targets file, in the format of `file_sd_configs`. The file does not exist at
    /// first.
    #[must_use]
    pub fn targets(&self) -> PathBuf {
        self.dir.join(TARGETS)
    }
}
