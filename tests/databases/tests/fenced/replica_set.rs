//! A private replica set, with a client that records its commands.

use std::{
    mem,
    sync::{Arc, Mutex},
};

use mongodb::{
    Client,
    bson::Document,
    event::{EventHandler, command::CommandEvent},
    options::ClientOptions,
};
use test_support::{MongoServer, leave_out};

/// The commands that a client has sent.
#[derive(Clone, Default)]
pub(crate) struct Commands(Arc<Mutex<Vec<Document>>>);

impl Commands {
    pub(crate) async fn record(uri: &str) -> (Client, Self) {
        let commands = Self::default();
        let sent = commands.clone();

        let mut options = ClientOptions::parse(uri).await.expect("the URI is valid");
        options.command_event_handler = Some(EventHandler::callback(move |event| {
            if let CommandEvent::Started(event) = event {
                sent.0.lock().expect("no panic").push(event.command);
            }
        }));

        (Client::with_options(options).expect("the options are valid"), commands)
    }

    pub(crate) fn take(&self) -> Vec<Document> {
        mem::take(&mut self.0.lock().expect("no panic"))
    }
}

pub(crate) struct ReplicaSet {
    pub(crate) client: Client,
    commands: Commands,
    server: MongoServer,
}

impl ReplicaSet {
    /// Returns `None` without `mongod`.
    pub(crate) async fn start() -> Option<Self> {
        let Some(server) = MongoServer::replica_set() else {
            leave_out("transactions need mongod");
            return None;
        };
        let uri = format!("{}/?wtimeoutMS=77000", server.uri());
        let (client, commands) = Commands::record(&uri).await;
        Some(Self { client, commands, server })
    }

    pub(crate) fn uri(&self) -> &str {
        self.server.uri()
    }

    pub(crate) async fn admin(&self, command: Document) -> Document {
        self.client.database("admin").run_command(command).await.expect("the server replies")
    }

    /// Returns the commands that were sent since the last call.
    pub(crate) fn sent(&self) -> Vec<Document> {
        self.commands.take()
    }
}
