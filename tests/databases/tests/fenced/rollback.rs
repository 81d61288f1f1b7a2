//! An election that rolls writes back.

use std::time::Duration;

use mongodb::{
    Client, Collection,
    bson::{Document, doc},
    options::WriteConcern,
};
use tokio::time::{sleep, timeout};

use crate::common::{HANG, until};

/// A replica set whose secondaries fetch no writes.
pub(crate) struct Unreplicated {
    primary: Client,
    secondaries: Vec<Client>,
    /// Matches the first write that only the primary has.
    marker: Document,
}

impl Unreplicated {
    pub(crate) async fn begin(members: Vec<Client>) -> Self {
        let mut primary = None;
        let mut secondaries = Vec::new();
        for member in members {
            if has_role(&member, "isWritablePrimary").await {
                primary = Some(member);
            } else {
                set_fail_point(&member, "alwaysOn").await;
                secondaries.push(member);
            }
        }

        let primary = primary.expect("the set has a primary");
        let marker = mark(&primary, 1).await;
        Self { primary, secondaries, marker }
    }

    /// Elects a secondary, and waits until the old primary has undone its writes.
    pub(crate) async fn roll_back(self) {
        let elected = elect(&self.secondaries).await;
        for secondary in &self.secondaries {
            set_fail_point(secondary, "off").await;
        }

        wait_for_all_members(&elected).await;
        until("the old primary follows", || has_role(&self.primary, "secondary")).await;

        let marker = markers(&self.primary).find_one(self.marker).await;
        assert_eq!(marker.expect("the server replies"), None, "nothing was rolled back");
    }
}

/// Returns the new primary. A candidate loses while it is starting, or if it lags behind the other.
pub(crate) async fn elect(candidates: &[Client]) -> Client {
    let election = async {
        loop {
            for candidate in candidates {
                let admin = candidate.database("admin");
                if admin.run_command(doc! { "replSetStepUp": 1 }).await.is_ok() {
                    return candidate.clone();
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    let elected = timeout(HANG, election).await.expect("a candidate wins");

    until("it accepts writes", || has_role(&elected, "isWritablePrimary")).await;
    elected
}

pub(crate) async fn wait_for_all_members(primary: &Client) {
    timeout(HANG, mark(primary, 3)).await.expect("all members replicate");
}

/// Inserts a document, waits until this many members have it, and returns its filter.
async fn mark(primary: &Client, members: u32) -> Document {
    let inserted =
        markers(primary).insert_one(doc! {}).write_concern(WriteConcern::nodes(members)).await;
    doc! { "_id": inserted.expect("the primary writes").inserted_id }
}

fn markers(member: &Client) -> Collection<Document> {
    member.database("rollback").collection("markers")
}

async fn has_role(member: &Client, role: &str) -> bool {
    let hello = member.database("admin").run_command(doc! { "hello": 1 }).await;
    hello.is_ok_and(|hello| matches!(hello.get_bool(role), Ok(true)))
}

async fn set_fail_point(secondary: &Client, mode: &str) {
    let command = doc! { "configureFailPoint": "stopReplProducer", "mode": mode };
    secondary.database("admin").run_command(command).await.expect("test commands are enabled");
}
