//! The connection to a run's MongoDB server.

use std::time::Duration;

use mongodb::bson::{Document, doc};
use mongodb::error::ErrorKind;
use mongodb::options::{
    ClientOptions, DatabaseOptions, ReadPreference, SelectionCriteria, WriteConcern,
};
use mongodb::{Client, Database};

use crate::services::{CONNECT_TIMEOUT, Unusable, timeout_message, unusable};
use crate::url::ServerUrl;

const UNAUTHORIZED: i32 = 13;

/// A connected MongoDB server.
#[derive(Debug, Clone)]
pub struct Mongo {
    options: ClientOptions,
    client: Client,
    version: String,
}

impl Mongo {
    /// The version, and whether it is MongoDB's own server.
    #[must_use]
    pub fn version(&self) -> &str {
        &self.version
    }

    /// The database `name`, read from the primary and written to the majority.
    ///
    /// A lock orders its holders, not the replicas: a read from a secondary, or a write that is
    /// rolled back, defeats the lock. These settings therefore override the URL's.
    #[must_use]
    pub fn database(&self, name: &str) -> Database {
        let options = DatabaseOptions::builder()
            .selection_criteria(SelectionCriteria::ReadPreference(ReadPreference::Primary))
            .write_concern(WriteConcern::majority())
            .build();
        self.client.database_with_options(name, options)
    }

    /// Creates a separate connection pool to the same server.
    ///
    /// # Errors
    /// None in practice, since the same options have created the first pool.
    pub fn another(&self) -> mongodb::error::Result<Self> {
        let client = Client::with_options(self.options.clone())?;
        Ok(Self { client, ..self.clone() })
    }
}

/// A short, stable description of `error`. The driver's own message lists the whole topology, and
/// its labels in arbitrary order.
#[must_use]
pub fn reason(error: &mongodb::error::Error) -> String {
    match error.kind.as_ref() {
        ErrorKind::ServerSelection { .. } => "no server could be reached".to_owned(),
        // The driver's message quotes the invalid input, which may be part of a password.
        ErrorKind::InvalidArgument { .. } => {
            "the URL does not match `mongodb://[user:password@]host[:port][/..]`; characters such as `?`, \
             `/` and `@` in a password must be percent-encoded"
                .to_owned()
        }
        kind => kind.to_string(),
    }
}

/// Connects to the MongoDB server at `url`.
///
/// # Errors
/// [`Unusable`] within five seconds.
pub async fn mongodb_at(url: &ServerUrl) -> Result<Mongo, Unusable> {
    if cfg!(not(feature = "srv")) && url.secret().starts_with("mongodb+srv:") {
        let why = "this build cannot resolve `mongodb+srv://` URLs; add `--features srv` to cargo";
        return Err(unusable("MongoDB", url, why));
    }
    let why = match tokio::time::timeout(CONNECT_TIMEOUT, connect(url.secret())).await {
        Ok(Ok(mongo)) => return Ok(mongo),
        Ok(Err(error)) => reason(&error),
        Err(_) => timeout_message(),
    };
    Err(unusable("MongoDB", url, &why))
}

/// Like [`mongodb_at`], but also checks that the user may write to the run's `database`.
///
/// # Errors
/// [`Unusable`] within ten seconds.
pub async fn mongodb_for(url: &ServerUrl, database: &str) -> Result<Mongo, Unusable> {
    let mongo = mongodb_at(url).await?;

    // This needs the right to write, but creates nothing. Other failures are left to the run.
    let probe = mongo.database(database).collection::<Document>("probe");
    let deletion = probe.delete_one(doc! { "_id": { "$in": [] } });

    if let Ok(Err(error)) = tokio::time::timeout(CONNECT_TIMEOUT, deletion).await
        && matches!(&*error.kind, ErrorKind::Command(refusal) if refusal.code == UNAUTHORIZED)
    {
        let why = format!(
            "the run creates the database {database}, to which this user may not write; log in as \
             a user with the role `readWriteAnyDatabase`"
        );
        return Err(unusable("MongoDB", url, &why));
    }

    Ok(mongo)
}

/// Empties a database. Unlike `dropDatabase`, this needs no role beyond `readWrite`.
///
/// # Errors
/// Those of the server.
pub async fn drop_collections(database: &Database) -> mongodb::error::Result<()> {
    loop {
        let names = database.list_collection_names().await?;
        if names.is_empty() {
            break;
        }

        for name in names {
            database.collection::<Document>(&name).drop().await?;
        }

        // The last writes of an interrupted run can create a dropped collection again.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    // A sharded cluster keeps listing an empty database, which only an administrator may remove.
    let _ = database.drop().await;
    Ok(())
}

async fn connect(url: &str) -> mongodb::error::Result<Mongo> {
    let mut options = ClientOptions::parse(url).await?;
    options.server_selection_timeout = Some(CONNECT_TIMEOUT - Duration::from_secs(1));
    let client = Client::with_options(options.clone())?;
    let build_info = client.database("admin").run_command(doc! { "buildInfo": 1 }).await?;
    // The server is reachable, so later requests may wait long enough for a failover.
    options.server_selection_timeout = None;
    let client = Client::with_options(options.clone())?;
    // The drop of the last clone spawns a task, which panics in the driver if the runtime is just
    // ending.
    std::mem::forget(client.clone());

    let version = build_info.get_str("version").unwrap_or("(unknown version)").to_owned();
    Ok(Mongo { options, client, version })
}
