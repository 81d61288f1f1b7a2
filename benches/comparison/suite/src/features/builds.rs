//! The debug build of a crate with many locked functions.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use super::{Bench, Done, Row, micros_since};
use crate::Error;

const WITH_ATTRIBUTE: &str = r#"
#[cache_lock::cache_lock(prefix = "room@", key = "{id}", timeout = "2s", expire = "10s")]
async fn locked@(id: u64) -> Result<u64, LockError> {
    Ok(work(id + @).await)
}"#;

const WITH_GUARD: &str = r#"
async fn locked@(id: u64) -> Result<u64, LockError> {
    let options = LockOptions::new().timeout(Duration::from_secs(2)).expire(Duration::from_secs(10));
    let guard = LockManager::current()?.acquire(LockKey::new("room@").part(id), &options).await?;
    let value = work(id + @).await;
    guard.release().await?;
    Ok(value)
}"#;

const START: &str = "#![allow(unused_imports)]
use std::{pin::Pin, time::Duration};
use cache_lock::{LockError, LockKey, LockManager, LockOptions};

pub type Call = Pin<Box<dyn Future<Output = Result<u64, LockError>> + Send>>;

async fn work(id: u64) -> u64 { id }
";

pub(super) async fn measure(bench: &mut Bench<'_>) -> Done {
    for functions in [50, 500] {
        let case = format!("a debug build of {functions} locked functions");
        if bench.wants(&case) {
            eprintln!("{case}");
            let ours = async || build(WITH_ATTRIBUTE, functions);
            let near = bench.compare(ours, async || build(WITH_GUARD, functions)).await?;
            bench.rows.push(Row { case, interface: "the attribute", near, away: None });
        }
    }
    Ok(())
}

/// `@` in `function` stands for its number. Rustc generates code only for a future that is polled, so
/// each is boxed, as a web framework would do.
fn build(function: &str, functions: u32) -> Result<f64, Error> {
    let mut source = START.to_owned();
    for number in 0..functions {
        let caller = "\npub fn call@(id: u64) -> Call { Box::pin(locked@(id)) }\n";
        source += &[function, caller].concat().replace('@', &number.to_string());
    }

    let folder = new_crate()?;
    fs::write(folder.join("src/lib.rs"), source)?;

    let started = Instant::now();
    output(cargo().arg("build").env("CARGO_INCREMENTAL", "0").current_dir(folder))?;
    Ok(micros_since(started))
}

fn new_crate() -> Result<PathBuf, Error> {
    let folder = repository().join("target/locked-functions");
    if folder.join("Cargo.lock").exists() {
        return Ok(folder);
    }

    let manifest = r#"
        workspace = {}
        package = { name = "locked-functions", edition = "2024" }
        dependencies.cache-lock.path = "../.."
    "#;
    fs::create_dir_all(folder.join("src"))?;
    fs::write(folder.join("Cargo.toml"), manifest)?;
    fs::copy(repository().join("Cargo.lock"), folder.join("Cargo.lock"))?;
    Ok(folder)
}

pub(super) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

pub(super) fn cargo() -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.env_remove("CARGO_TARGET_DIR");
    cargo
}

/// Runs a program to its end. Fails with its standard error unless it succeeds.
pub(super) fn output(command: &mut Command) -> Result<String, Error> {
    let output = command.output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned().into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
