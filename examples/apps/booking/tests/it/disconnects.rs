//! A client that disconnects while its booking is on the way to the database.

use std::sync::Arc;

use booking::app::{AppState, Settings};
use booking::auth::Secret;
use booking::clock::Clock;
use booking::domain::{SlotId, UserId};
use booking::repository::MongoRepository;
use cache_lock::LockManager;
use metrics_exporter_prometheus::PrometheusBuilder;
use mongodb::event::{EventHandler, command::CommandEvent};
use mongodb::{Client, options::ClientOptions};
use test_support::{Direction, Fault, MongoServer, Proxy, RedisServer, leave_out, wait_until};
use tokio::sync::Notify;

use crate::service::{Service, database, discard, locks_in, now};

#[tokio::test(flavor = "multi_thread")]
async fn user_stays_locked_until_the_write_of_a_dropped_booking_has_ended() {
    let (redis, database) = (RedisServer::start(), database());
    let service = Service::served(&redis.url(), &database, &[]).await;
    let slot = service.slot(24).await;
    let port = MongoServer::start().uri().rsplit(':').next().and_then(|port| port.parse().ok());
    let Some(port) = port else { return leave_out("MONGODB_URI names no single server") };
    let (proxy, is_writing) = (Arc::new(Proxy::start(port)), Arc::new(Notify::new()));
    let uri = format!("mongodb://127.0.0.1:{}/?directConnection=true", proxy.port());
    let mut options = ClientOptions::parse(uri).await.expect("the URI is valid");
    options.command_event_handler = Some(EventHandler::callback({
        let (proxy, is_writing) = (Arc::clone(&proxy), Arc::clone(&is_writing));
        move |event| {
            if matches!(event, CommandEvent::Started(event) if event.command_name == "update") {
                proxy.set(Direction::Requests, Fault::Hold);
                is_writing.notify_one();
            }
        }
    }));
    let db = Client::with_options(options).expect("the options are valid").database(&database);
    let repository = Arc::new(MongoRepository::open(db).await.expect("the server replies"));
    let locks = LockManager::connect(&redis.url()).await.expect("the server runs");
    let settings = Settings { clock: Clock::set_to(now()), ..Settings::default() };
    let metrics = PrometheusBuilder::new().build_recorder().handle();
    let state =
        AppState::new(repository, locks.clone(), metrics, &Secret::random(), settings).await;
    let state = state.expect("the service starts");

    tokio::select! {
        booked = state.bookings.book(SlotId::parse(&slot).expect("an ID"), UserId::random()) => panic!("{booked:?}"),
        () = is_writing.notified() => {}
    }
    assert_eq!(locks.in_hand().leases, 2, "the user's lock and the slot's");
    proxy.pass();
    wait_until("both locks are released", || locks_in(&redis).is_empty());
    assert_eq!(service.get(&format!("/slots/{slot}"), None).await.json()["booked"], true);
    discard(&database).await;
}
