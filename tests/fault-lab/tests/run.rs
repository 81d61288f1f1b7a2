//! Short runs of the whole program.

use std::{fs, process::Command};

use serde_json::json;
use test_support::TempDir;

#[test]
fn run_in_memory_is_clean_and_leaves_its_reports() {
    let dir = TempDir::new("fault-lab-test");
    let json = dir.join("report.json");
    let ran = Command::new(env!("CARGO_BIN_EXE_fault-lab"))
        .args(["--minutes", "0.15", "--seed", "1", "--stores", "memory", "--output"])
        .arg(dir.path())
        .arg("--json")
        .arg(&json)
        .output()
        .expect("it was built");
    let stdout = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success(), "{stdout}\n{}", String::from_utf8_lossy(&ran.stderr));
    let timeline = fs::read_to_string(dir.join("memory.svg")).expect("it was written");
    assert!(timeline.starts_with("<svg") && timeline.contains("<rect"));
    let text = fs::read(&json).expect("it was written");
    let report: serde_json::Value = serde_json::from_slice(&text).expect("it is JSON");
    assert_eq!(report[0]["violations"], json!([]));
    assert!(report[0]["sections"].as_u64() > Some(0), "{stdout}");
    let rules = report[0]["rules"].as_array().expect("it is a list");
    let status =
        |name: &str| &rules.iter().find(|rule| rule["rule"] == name).expect(name)["status"];
    assert_eq!(status("Overlap"), "Checked");
    assert_eq!(status("TicketLeft"), "NotApplicable");
    // The schedule that it has written is the one of the report: it can be run again.
    let text = fs::read(dir.join("memory.schedule.json")).expect("it was written");
    let schedule: serde_json::Value = serde_json::from_slice(&text).expect("it is JSON");
    assert_eq!(report[0]["schedule"], schedule);
}

#[test]
fn run_without_faults_reports_that_recovery_was_not_checked() {
    let (stdout, report) = run(&json!({
        "seed": 1, "store": "memory", "length": 500, "faults": [],
        "work": {
            "processes": 1, "callers": 2, "foreigners": 0,
            "hot": 1, "slow": 1, "many": 1, "long": 1, "flights": 1,
        },
    }));
    assert!(stdout.contains("NOT CHECKED: throughput comes back"), "{stdout}");
    let recovery = json!({ "rule": "NoRecovery", "samples": 0, "status": "NotChecked" });
    assert!(report["rules"].as_array().expect("it is a list").contains(&recovery), "{report}");
}

/// The blocked runtime cannot report its lag before it is killed, so only the lab's record of the
/// stop excuses the blocking callers.
#[test]
fn stop_excuses_the_only_process_whatever_number_was_drawn() {
    let (stdout, report) = run(&json!({
        "seed": 1, "store": "memory", "length": 5_000,
        "work": {
            "processes": 4, "callers": 64, "foreigners": 0, "sections": ["Blocking"],
            "hot": 1, "slow": 2, "many": 1, "long": 1, "flights": 1,
        },
        "faults": [
            { "at": 1_000, "lasts": 6_000, "fault": { "Block": { "process": 0 } } },
            { "at": 1_010, "lasts": 3_500, "fault": { "Stop": { "process": 3 } } },
            { "at": 5_000, "lasts": 0, "fault": { "Kill": { "process": 2 } } },
        ],
    }));
    let violations = report["violations"].as_array().expect("it is a list");
    assert!(violations.iter().all(|violation| violation["rule"] != "CallerLate"), "{stdout}");
    assert_eq!(report["faults"][0]["fault"], json!({ "Stop": { "process": 0 } }));
}

/// With this few files, Redis rejects its own default for `maxclients`.
#[test]
fn client_limit_is_lifted_under_a_low_limit_on_open_files() {
    let mut lab = Command::new("sh");
    lab.args(["-c", r#"ulimit -n 1024 && exec "$0" "$@""#, env!("CARGO_BIN_EXE_fault-lab")]);
    let schedule = json!({
        "seed": 1, "store": "redis", "length": 2_000,
        "work": {
            "processes": 1, "callers": 2, "foreigners": 0, "sections": ["Guard"],
            "hot": 1, "slow": 1, "many": 100, "long": 100, "flights": 1,
        },
        "faults": [{ "at": 1_000, "lasts": 100, "fault": "MaxClients" }],
    });

    let (stdout, report) = run_with(lab, &schedule);

    // A manager that cannot connect again keeps its pending releases.
    let violations = report["violations"].as_array().expect("it is a list");
    assert!(violations.iter().all(|violation| violation["rule"] != "Left"), "{stdout}");
}

/// Runs a schedule, and returns the output and the JSON report.
fn run(schedule: &serde_json::Value) -> (String, serde_json::Value) {
    run_with(Command::new(env!("CARGO_BIN_EXE_fault-lab")), schedule)
}

fn run_with(mut lab: Command, schedule: &serde_json::Value) -> (String, serde_json::Value) {
    let dir = TempDir::new("fault-lab-test");
    fs::write(dir.join("schedule.json"), schedule.to_string()).expect("the directory is writable");

    let ran = lab
        .args(["--schedule", "schedule.json", "--output", ".", "--json", "report.json"])
        .current_dir(dir.path())
        .output()
        .expect("it was built");
    let stdout = String::from_utf8_lossy(&ran.stdout);
    let stderr = String::from_utf8_lossy(&ran.stderr);

    let text = fs::read(dir.join("report.json")).expect(&stderr);
    let report: serde_json::Value = serde_json::from_slice(&text).expect("it is JSON");
    (stdout.into_owned(), report[0].clone())
}
