//! Builds the workers of another commit, which run beside the current ones as in a rolling deploy.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Builds the fault lab of a commit under `output`, and returns its program.
pub(crate) fn build(commit: &str, output: &Path) -> Result<PathBuf, String> {
    let root = git(Path::new(env!("CARGO_MANIFEST_DIR")), &["rev-parse", "--show-toplevel"]);
    let root = PathBuf::from(root.ok_or("--beside needs git, and a checkout with its history")?);

    let hash = resolve(&root, commit)?;
    let checkout = extract(&root, &hash, output)?;

    println!("building the workers of {commit}");
    compile(&checkout)
}

/// Returns the hash of a commit.
fn resolve(root: &Path, commit: &str) -> Result<String, String> {
    let named = format!("{commit}^{{commit}}");
    git(root, &["rev-parse", "--verify", "--end-of-options", &named]).ok_or_else(|| {
        format!("the git history has no commit `{commit}`; in a shallow clone, run `git fetch --unshallow`")
    })
}

/// Extracts the sources of a commit under `output`, and returns their directory.
fn extract(root: &Path, hash: &str, output: &Path) -> Result<PathBuf, String> {
    let checkout = std::path::absolute(output.join("beside").join(hash));
    let checkout = checkout.map_err(|error| error.to_string())?;
    fs::create_dir_all(&checkout).map_err(|error| format!("{}: {error}", checkout.display()))?;

    // The files get the time of the commit, so a second run builds nothing.
    let archive = checkout.join("sources.tar");
    run(Command::new("git").current_dir(root).arg("archive").arg("-o").arg(&archive).arg(hash))?;
    run(Command::new("tar").current_dir(&checkout).arg("-xf").arg(&archive))?;
    Ok(checkout)
}

fn compile(checkout: &Path) -> Result<PathBuf, String> {
    // The same profile, or one side would be much slower.
    let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
    let directory = if cfg!(debug_assertions) { "debug" } else { "release" };

    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--quiet", "--locked", "--package", "fault-lab", "--profile", profile]);
    // In a shared target directory, cargo would confuse two commits that have the same version.
    cargo.args(["--target-dir", "target"]).current_dir(checkout);
    run(&mut cargo)?;

    Ok(checkout.join("target").join(directory).join("fault-lab"))
}

/// Returns the output of a git command, if it succeeds.
fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    git.current_dir(directory).args(arguments).stderr(Stdio::null());

    let output = git.output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn run(command: &mut Command) -> Result<(), String> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?} failed: {status}")),
        Err(error) => Err(format!("{command:?} cannot be started: {error}")),
    }
}
