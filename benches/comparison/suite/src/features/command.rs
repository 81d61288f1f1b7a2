//! The command's `exec` and `ls`.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Instant,
};

use super::{
    Bench, Clients, Done,
    builds::{cargo, output, repository},
    empty, ensure, grouped,
    locks::RELEASE_TEXT,
    micros_since,
};
use crate::{Error, NAMESPACE};

const EXEC: &str = "`exec`";

/// The numbers of locks and of all keys.
const LISTS: [(u32, u32); 3] = [(10, 100_000), (3000, 30_000), (100_000, 100_000)];

pub(super) async fn measure(bench: &mut Bench<'_>) -> Done {
    let lists = LISTS.map(|(locks, keys)| {
        (format!("`ls`, {} locks among {} keys", grouped(locks), grouped(keys)), locks, keys)
    });
    if !bench.wants(EXEC) && !lists.iter().any(|(case, ..)| bench.wants(case)) {
        return Ok(());
    }

    let program = build()?;
    let ours = async |clients: &Arc<Clients>| exec(&program, clients);
    bench.add((EXEC.to_owned(), "the command"), empty, ours, async |it| exec_by_hand(it)).await?;

    for (case, locks, keys) in lists {
        bench
            .add(
                (case, "the command"),
                async |clients| fill(clients, locks, keys).await,
                async |clients| ls(&program, clients, locks),
                async |clients| ls_by_hand(clients, locks).await,
            )
            .await?;
    }
    Ok(())
}

fn build() -> Result<PathBuf, Error> {
    let arguments = ["build", "--release", "--package=cache-lock-cli", "--no-default-features"];
    output(cargo().args(arguments).current_dir(repository()))?;
    Ok(repository().join("target/release/cache-lock"))
}

fn command(program: &Path, clients: &Clients) -> Command {
    let mut command = Command::new(program);
    command.args(["--redis", &clients.url, "--namespace", NAMESPACE]);
    command
}

fn exec(program: &Path, clients: &Clients) -> Result<f64, Error> {
    let started = Instant::now();
    output(command(program, clients).args(["exec", "job", "--", "true"]))?;
    Ok(micros_since(started))
}

fn exec_by_hand(clients: &Clients) -> Result<f64, Error> {
    let script = r#"redis-cli -u "$1" SET raw $$ NX PX 30000 && env true && redis-cli -u "$1" EVAL "$2" 1 raw $$"#;

    let started = Instant::now();
    let replies =
        output(Command::new("sh").args(["-c", script, "sh", &clients.url, RELEASE_TEXT]))?;
    ensure(replies == "OK\n1\n", "redis-cli")?;
    Ok(micros_since(started))
}

/// Copies the record of a real lock.
async fn fill(clients: &Clients, locks: u32, keys: u32) -> Done {
    let mut redis = clients.redis.clone();
    let guard = clients.locks.lock("sample").await?;
    let record: String =
        redis::cmd("GET").arg(format!("{NAMESPACE}:sample")).query_async(&mut redis).await?;
    guard.release().await?;

    for first in (0..keys).step_by(1000) {
        let mut pipeline = redis::pipe();
        for key in first..keys.min(first + 1000) {
            let prefix = if key < locks { &format!("{NAMESPACE}:room") } else { "session" };
            pipeline.set_ex(format!("{prefix}:{key}"), &record, 3600);
        }
        pipeline.exec_async(&mut redis).await?;
    }
    Ok(())
}

fn ls(program: &Path, clients: &Clients, locks: u32) -> Result<f64, Error> {
    let started = Instant::now();
    let table = output(command(program, clients).args(["ls", "room:*"]))?;
    let time = micros_since(started);

    ensure(table.lines().count() == locks as usize + 1, "`ls`")?;
    Ok(time)
}

async fn ls_by_hand(clients: &Clients, locks: u32) -> Result<f64, Error> {
    let mut redis = clients.redis.clone();
    let started = Instant::now();
    let pattern = format!("{NAMESPACE}:room:*");
    let (mut cursor, mut found) = (0, 0);

    loop {
        let scan = redis::cmd("SCAN").arg(cursor).arg(&["MATCH", &pattern, "COUNT", "1000"]).take();
        let (next, keys): (u64, Vec<String>) = scan.query_async(&mut redis).await?;

        if !keys.is_empty() {
            let mut pipeline = redis::pipe();
            for key in &keys {
                pipeline.get(key).pttl(key);
            }
            found += pipeline.query_async::<Vec<(String, i64)>>(&mut redis).await?.len();
        }

        cursor = next;
        if cursor == 0 {
            ensure(found == locks as usize, "`SCAN`")?;
            return Ok(micros_since(started));
        }
    }
}
