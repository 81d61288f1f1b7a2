//! A run that a signal ends drops its database.

use std::time::Duration;

use mongodb::Client;
use test_support::MongoServer;

use crate::command::start;

const HANG: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn no_database_is_left_behind() {
    let uri = MongoServer::start().uri();
    let client = Client::with_uri_str(uri).await.expect("it is reachable");
    for (signal, code) in [("INT", 130), ("TERM", 143)] {
        // The think times add up to 1,000 seconds, so only the signal ends the run.
        let sale = start(&["--mongodb", uri, "--mode", "lock", "--think", "2s"]);
        let database = sale.wait_for_line(", database ");
        let appears = async {
            while !client
                .list_database_names()
                .await
                .expect("the request succeeds")
                .contains(&database)
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(HANG, appears).await.expect("the sale begins");

        sale.process.signal(signal);
        assert_eq!(sale.finish().code, Some(code), "{signal}");
        let names = client.list_database_names().await.expect("the request succeeds");
        assert!(!names.contains(&database), "{signal}: {database} is still there");
    }
}
