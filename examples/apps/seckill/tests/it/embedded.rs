//! Runs without any server.

use crate::command::{SMALL_SALE, json, number, prose, seckill, sound_row};
use serde_json::Value;

#[test]
fn an_unprotected_sale_oversells() {
    let output = seckill(&["--mode", "naive", "--json"]);
    let report = json(&output);
    let row = &report["modes"][0];
    assert!(number(row, "oversold") > 0, "{row}");
    assert!(number(row, "sold") > 600, "{row}");
    // The naive mode guarantees nothing, so overselling is not a failure.
    assert_eq!((output.code, &report["ok"]), (Some(0), &Value::Bool(true)));
}

#[test]
fn with_protection_both_items_sell_out_and_no_more() {
    for mode in ["lock", "fenced", "atomic", "combined", "fleet"] {
        let row = sound_row(&seckill(&["--mode", mode, "--json"]));
        let numbers = ["sold", "left", "turned_away", "errors"].map(|name| number(&row, name));
        assert_eq!(numbers, [600, 0, 400, 0], "{mode}");
    }
}

#[test]
fn with_stock_for_everybody_everybody_buys() {
    for mode in ["lock", "fenced", "atomic", "combined", "fleet"] {
        let row = sound_row(&seckill(&["--mode", mode, "--stock", "10000", "--json"]));
        let numbers = ["sold", "left", "turned_away", "errors"].map(|name| number(&row, name));
        assert_eq!(numbers, [1000, 19_000, 0, 0], "{mode}");
    }
}

#[test]
fn without_thinking_time_the_unprotected_sale_still_races() {
    let output = seckill(&["--mode", "naive", "--think", "0ms", "--json"]);
    assert!(number(&json(&output)["modes"][0], "oversold") > 0, "{output:?}");
}

/// The time to audit an item depends on its own orders, not on those of all items.
#[test]
fn the_greatest_sale_is_counted_too() {
    let output = seckill(&[
        "--mode", "atomic", "--buyers", "100000", "--items", "10000", "--think", "0ms", "--json",
    ]);
    assert_eq!(number(&sound_row(&output), "sold"), 100_000);
}

#[test]
fn the_stock_may_be_any_u32() {
    let stock = u32::MAX.to_string();
    let output = seckill(&["--mode", "fenced", "--buyers", "4", "--stock", &stock, "--json"]);
    assert_eq!(number(&sound_row(&output), "sold"), 4);
}

#[test]
fn the_json_object_has_exactly_these_keys() {
    let output = seckill(&["--buyers", "20", "--stock", "4", "--json"]);
    let report = json(&output);
    let keys = |value: &Value| -> Vec<String> {
        value.as_object().expect("it is an object").keys().cloned().collect()
    };
    assert_eq!(keys(&report), ["modes", "ok"]);

    let modes = report["modes"].as_array().expect("it is an array");
    let names: Vec<_> = modes.iter().map(|mode| mode["mode"].as_str().unwrap_or("?")).collect();
    assert_eq!(names, ["naive", "lock", "fenced", "atomic", "combined"]);

    for mode in modes {
        assert_eq!(
            keys(mode),
            [
                "mode",
                "sold",
                "left",
                "oversold",
                "turned_away",
                "errors",
                "wall_ms",
                "throughput",
                "p50_ms",
                "p95_ms",
                "p99_ms",
                "max_ms",
                "redis_commands_per_purchase",
                "lost",
                "stall",
                "reasons",
                "local_hand_over_share",
                "processes",
                "buyers_per_group",
            ]
        );

        let times = ["p50_ms", "p95_ms", "p99_ms", "max_ms"].map(|name| mode[name].as_f64());
        assert!(times.is_sorted() && times[0] > Some(0.0), "{mode}");
        assert!(mode["wall_ms"].as_f64() > Some(0.0), "{mode}");
        assert!(mode["throughput"].as_f64() > Some(0.0), "{mode}");
        assert_eq!(mode["redis_commands_per_purchase"], Value::Null);
        assert_eq!(mode["lost"], 0, "{mode}");
        assert_eq!(mode["stall"], Value::Null);
        assert_eq!(mode["reasons"], Value::Object(serde_json::Map::new()));

        let is_combined = mode["mode"] == "combined";
        assert_eq!(mode["buyers_per_group"].as_f64() >= Some(1.0), is_combined, "{mode}");
        // Ten buyers queue for each item, so nearly all get the lock by hand-over.
        let locked = mode["mode"] == "lock" || mode["mode"] == "fenced";
        let is_mostly_local = mode["local_hand_over_share"].as_f64() > Some(0.5);
        assert!(is_combined || is_mostly_local == locked, "{mode}");
        assert_eq!(mode["processes"], Value::Null);
    }
}

#[test]
fn a_frozen_buyer_does_damage_under_the_lock_and_none_under_the_fence() {
    let output = seckill(&[&SMALL_SALE[..], &["--stall", "--json"]].concat());
    let report = json(&output);
    let row = |mode: &str| {
        let rows = report["modes"].as_array().expect("it is an array");
        rows.iter().find(|row| row["mode"] == mode).expect("the mode has run").clone()
    };

    assert!(number(&row("lock"), "oversold") > 0, "{report}");
    for fenced in ["fenced", "combined"].map(row) {
        assert_eq!(number(&fenced, "oversold"), 0, "{report}");
        assert_eq!(number(&fenced, "sold"), 120, "{report}");
        assert_eq!(number(&fenced, "errors"), 1, "the stale write is refused: {report}");
        let reasons = fenced["reasons"].as_object().expect("it is an object");
        assert_eq!(reasons.values().collect::<Vec<_>>(), [1], "{report}");
    }

    let modes = ["naive", "lock", "fenced", "atomic", "combined"];
    let outcomes = [None, Some("damage"), Some("refused"), None, Some("refused")];
    assert_eq!(modes.map(|mode| row(mode)["stall"].clone()), outcomes.map(Value::from));
    assert_eq!((output.code, &report["ok"]), (Some(0), &Value::Bool(true)), "{output:?}");
}

#[test]
fn histograms_appear_only_on_request() {
    let has_histogram = |flags: &[&str]| {
        let stdout = seckill(&[&["--buyers", "100"], flags].concat()).stdout;
        assert!(stdout.contains("\nOK: "), "{stdout}");
        (stdout.contains("Waits of fenced"), stdout.contains('█'))
    };
    assert_eq!(has_histogram(&[]), (false, false));
    assert_eq!(has_histogram(&["--histograms"]), (true, true));
}

#[test]
fn the_report_names_the_stores_and_the_result() {
    let output = seckill(&["--stall", "--buyers", "100", "--stock", "30"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_eq!(output.stderr, "", "no progress bar away from a terminal");

    for part in [
        "Locks: in memory",
        "Inventory: in memory",
        "* expected",
        "fenced: one buyer paused until its lease had expired, and its late write was refused",
        "combined: one buyer paused until its lease had expired, and its late write was refused",
        "the think time is spent once per group, like a database round trip",
        "OK: an order for every unit sold in fenced, atomic, combined; orders and stock disagree \
         in naive, lock, as expected.",
    ] {
        assert!(prose(&output.stdout).contains(part), "{part:?} is missing in:\n{}", output.stdout);
    }

    assert_eq!(
        output.stdout.matches("refused").count(),
        2,
        "once for each mode:\n{}",
        output.stdout
    );
}

#[test]
fn output_fits_into_80_columns() {
    let output = seckill(&["--stall", "--histograms", "--spread", "10ms"]);

    assert_eq!(output.code, Some(0), "{output:?}");
    for line in output.stdout.lines() {
        assert!(line.chars().count() <= 80, "{line}");
    }
}

#[test]
fn the_picture_is_drawn() {
    let directory = tempdir();
    let path = directory.join("waits.svg");
    let output = seckill(&["--buyers", "50", "--plot", path.to_str().expect("it is UTF-8")]);
    let svg = std::fs::read_to_string(&path).expect("it is written");
    std::fs::remove_dir_all(&directory).expect("it is ours");

    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(svg.starts_with("<svg") && svg.ends_with("</svg>\n"), "{svg}");
    for mode in ["naive", "lock", "fenced", "atomic", "combined"] {
        assert!(svg.contains(&format!(">{mode}</text>")), "{mode} is missing");
    }
    assert_eq!(svg.matches(">p95 ").count(), 5);
    assert_eq!(svg.matches(">local ").count(), 3, "lock, fenced and combined: {svg}");
}

fn tempdir() -> std::path::PathBuf {
    let path = std::env::temp_dir().join(format!("seckill-test-{}", std::process::id()));
    std::fs::create_dir_all(&path).expect("the temporary directory is writable");
    path
}
