//! The statements of `docs/when-not.md`, which need no lock.

use test_support::PostgresServer;
use tokio_postgres::{Client, error::SqlState};

use super::{VALID, connect, number, run, statements};

fn page() -> [&'static str; 13] {
    statements(include_str!("../../../../../docs/when-not.md"))
}

#[tokio::test]
async fn conditions_refuse_the_second_writer() {
    let Some(server) = PostgresServer::start() else { return };
    let [sell, index, book, repeat, decide, ..] = page();

    let client = connect(&server).await;
    let tables = "CREATE TABLE items (id INTEGER PRIMARY KEY, stock INTEGER);
                  INSERT INTO items VALUES (7, 1);
                  CREATE TABLE bookings (seat INTEGER, day TEXT, student TEXT);
                  CREATE TABLE requests (idempotency_key TEXT PRIMARY KEY);
                  CREATE TABLE orders (id INTEGER PRIMARY KEY, state TEXT, version INTEGER);
                  INSERT INTO orders VALUES (7, 'new', 1);";
    run(&client, tables).await;
    run(&client, index).await;

    for (rows, student, state) in [(1, "Ann", "paid"), (0, "Bob", "cancelled")] {
        let changed = [
            client.execute(sell, &[&7]).await,
            client.execute(book, &[&42, &"2026-12-01", &student]).await,
            client.execute(repeat, &[&"a7f3"]).await,
            client.execute(decide, &[&state, &7, &1]).await,
        ];
        assert_eq!(changed.map(|rows| rows.expect(VALID)), [rows; 4]);
    }
}

#[tokio::test]
async fn transfer_locks_both_accounts_until_its_commit() {
    let Some(server) = PostgresServer::start() else { return };
    let [.., begin, lock, withdraw, deposit, commit, _, _, _] = page();

    let (client, rival) = (connect(&server).await, connect(&server).await);
    let table = "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance BIGINT);
                 INSERT INTO accounts VALUES (1, 100), (2, 100);";
    run(&client, table).await;

    run(&client, begin).await;
    assert_eq!(client.execute(lock, &[&2, &1]).await.expect(VALID), 2);

    for id in [1, 2] {
        let change = "SELECT FROM accounts WHERE id = $1 FOR UPDATE NOWAIT";
        let error = rival.execute(change, &[&id]).await.expect_err("it is locked");
        assert_eq!(error.code(), Some(&SqlState::LOCK_NOT_AVAILABLE));
    }

    client.execute(withdraw, &[&30_i64, &2]).await.expect(VALID);
    client.execute(deposit, &[&30_i64, &1]).await.expect(VALID);
    run(&client, commit).await;

    assert_eq!(number(&rival, "SELECT balance FROM accounts WHERE id = 1").await, 130);
    assert_eq!(number(&rival, "SELECT balance FROM accounts WHERE id = 2").await, 70);
}

#[tokio::test]
async fn workers_take_different_jobs_and_that_of_a_crashed_one() {
    let Some(server) = PostgresServer::start() else { return };
    let [.., begin, take, commit] = page();

    let (worker, crashing) = (connect(&server).await, connect(&server).await);
    let table = "CREATE TABLE jobs (id INTEGER PRIMARY KEY, task TEXT);
                 INSERT INTO jobs VALUES (1, 'wash'), (2, 'dry');";
    run(&worker, table).await;

    let take_job = async |worker: &Client| -> String {
        run(worker, begin).await;
        worker.query_one(take, &[]).await.expect("a job is free").get("task")
    };
    assert_eq!(take_job(&crashing).await, "wash");
    assert_eq!(take_job(&worker).await, "dry");
    run(&worker, commit).await;

    // The query waits until the server has noticed the crash.
    drop(crashing);
    run(&worker, "SELECT FROM jobs FOR UPDATE").await;

    assert_eq!(take_job(&worker).await, "wash");
}
