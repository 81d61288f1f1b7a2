//! The statements that `docs/fencing.md` and `docs/when-not.md` have for SQL, on SQLite.

use cache_lock::{FencingToken, LockManager, LockOptions};
use rusqlite::{Connection, OptionalExtension};

/// Returns the SQL statements of a page, in order.
fn statements(page: &str) -> Vec<&str> {
    let listings = page.split("```sql\n").skip(1);
    let listings = listings.map(|rest| rest.split_once("```").expect("the listing ends").0);
    let statements = listings.flat_map(|listing| listing.split_terminator(';'));
    statements.filter(|statement| !statement.trim().is_empty()).collect()
}

/// Returns the fencing tokens of an older and a newer holder of one lock, as after the server has
/// lost its data.
async fn tokens() -> [i64; 2] {
    let hold = async || LockManager::in_memory().acquire("item", &LockOptions::new()).await;
    let [older, newer] =
        [hold().await, hold().await].map(|held| held.expect("the lock is free").token());
    [older, newer].map(FencingToken::as_i64)
}

#[tokio::test]
async fn stale_holder_writes_no_row() {
    let statements = statements(include_str!("../../../../docs/fencing.md"));
    let [claim, write, is_stale] = statements[..] else { panic!("{statements:#?}") };
    let database = Connection::open_in_memory().expect("the database opens");
    let table = "CREATE TABLE items (id INTEGER PRIMARY KEY, stock INTEGER, fence INTEGER NOT NULL DEFAULT 0);
                 INSERT INTO items (id, stock) VALUES (7, 3);";
    database.execute_batch(table).expect("the SQL is valid");
    let claim = |id: i64, token: i64| -> Option<i64> {
        let row = database.query_row(claim, (token, id), |row| row.get("stock"));
        row.optional().expect("the SQL is valid")
    };
    let write = |stock: i64, token: i64| {
        database.execute(write, (token, stock, 7)).expect("the SQL is valid")
    };
    let is_stale = |id: i64, token: i64| -> bool {
        database.query_row(is_stale, (token, id), |row| row.get(0)).expect("the SQL is valid")
    };

    let [older, newer] = tokens().await;
    assert_eq!(claim(7, older), Some(3));
    assert_eq!(write(2, older), 1);
    assert_eq!(claim(7, newer), Some(2));
    assert_eq!((claim(7, older), write(9, older)), (None, 0));
    assert!(is_stale(7, older));
    assert_eq!(write(1, newer), 1);
    assert_eq!(claim(7, newer), Some(1));

    assert_eq!(claim(8, newer), None);
    assert!(!is_stale(8, newer), "there is no such row");
}

/// The rest of the page needs `FOR UPDATE`, which SQLite lacks.
#[test]
fn conditions_refuse_second_writer_without_lock() {
    let statements = statements(include_str!("../../../../docs/when-not.md"));
    let [sell, index, book, repeat, decide, ..] = statements[..] else { panic!("{statements:#?}") };
    let database = Connection::open_in_memory().expect("the database opens");
    let tables = "CREATE TABLE items (id INTEGER PRIMARY KEY, stock INTEGER);
                  INSERT INTO items (id, stock) VALUES (7, 1);
                  CREATE TABLE bookings (seat INTEGER, day TEXT, student TEXT);
                  CREATE TABLE requests (idempotency_key TEXT PRIMARY KEY);
                  CREATE TABLE orders (id INTEGER PRIMARY KEY, state TEXT, version INTEGER);
                  INSERT INTO orders (id, state, version) VALUES (7, 'new', 1);";
    database.execute_batch(tables).expect("the SQL is valid");
    database.execute_batch(index).expect("the SQL is valid");
    let sold = || database.execute(sell, [7]);
    let booked = |student: &str| database.execute(book, (42, "2026-12-01", student));
    let begun = || database.execute(repeat, ["a7f3"]);
    let decided = |state: &str| database.execute(decide, (state, 7, 1));
    assert_eq!((sold(), sold()), (Ok(1), Ok(0)));
    assert_eq!((booked("Ann"), booked("Bob")), (Ok(1), Ok(0)));
    assert_eq!((begun(), begun()), (Ok(1), Ok(0)));
    assert_eq!((decided("paid"), decided("cancelled")), (Ok(1), Ok(0)));
}
