//! Runs the manual's SQL statements on PostgreSQL.

mod fencing;
mod when_not;

use test_support::PostgresServer;
use tokio_postgres::{Client, NoTls};

const VALID: &str = "the statement succeeds";

/// Returns the SQL statements of a page, in order.
fn statements<const N: usize>(page: &str) -> [&str; N] {
    let listings = page.split("```sql\n").skip(1);
    let listings = listings.map(|rest| rest.split_once("```").expect("the listing ends").0);
    let statements = listings.flat_map(|listing| listing.split_terminator(';'));
    let statements: Vec<_> = statements.filter(|statement| !statement.trim().is_empty()).collect();

    statements.try_into().expect("the tests know each statement")
}

/// Dropping the client closes its connection, as the end of its process does.
async fn connect(server: &PostgresServer) -> Client {
    let connected = tokio_postgres::connect(&server.config(), NoTls).await;
    let (client, connection) = connected.expect("the server runs");
    tokio::spawn(connection);

    client
}

async fn run(client: &Client, statements: &str) {
    client.batch_execute(statements).await.expect(VALID);
}

/// The only value of a query's only row.
async fn number(client: &Client, query: &str) -> i64 {
    client.query_one(query, &[]).await.expect(VALID).get(0)
}
