//! Data that earlier releases stored can be read in full. See `examples/apps/support/dumps`.

use std::collections::BTreeMap;
use std::process::Stdio;

use hyper::Request;
use mongodb::bson::{Document, doc};
use serde_json::{Value, json};
use test_support::MongoServer;

use crate::page::Events;
use crate::restore::{RELEASES, Restored};
use crate::service::{PASSWORD, Service, credentials, problem};

/// Before all slots of the dumps.
const NOW: &str = "2031-03-01T12:00:00Z";

const ORGANISER: &str = "olga@example.org";

/// The password of an account of the dumps, as its user typed it.
fn password(email: &str) -> String {
    match email {
        "zoe@example.org" => "twelve cafe\u{301}s please".to_owned(),
        "raj@example.org" => format!("\u{95b}{}c", "ab".repeat(63)),
        _ => PASSWORD.to_owned(),
    }
}

fn text<'a>(document: &'a Document, field: &str) -> &'a str {
    document.get_str(field).expect("the document has this field")
}

/// The id of the user who has booked a slot.
fn booker(slot: &Document) -> Option<&str> {
    slot.get_document("booking").ok().map(|booking| text(booking, "user"))
}

/// A service on a dump.
struct Opened {
    service: Service,
    restored: Restored,
}

impl Opened {
    async fn new(release: &str) -> Self {
        let restored = Restored::from_dump(release, "booking").await;
        let arguments = ["--database", restored.database.name()];
        let (redis, mongodb) = (restored.redis.url(), MongoServer::start().uri());
        let service = Service::start_at(NOW, &arguments, &redis, mongodb, Stdio::null()).await;
        Self { service, restored }
    }

    async fn login(&self, email: &str) -> String {
        let response =
            self.service.post("/login", None, &credentials(email, &password(email))).await;
        assert_eq!(response.status, 200, "{email}: {response:?}");
        response.json()["token"].as_str().expect("it has a token").to_owned()
    }

    async fn json(&self, path: &str, token: &str) -> Value {
        let response = self.service.get(path, Some(token)).await;
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response.json()
    }

    async fn page(&self, path: &str, token: &str) -> String {
        let request = Request::get(path).header("cookie", format!("__Host-session={token}"));
        let request = request.body(Default::default()).expect("it is a request");
        let response =
            self.service.client().await.send(request).await.expect("the request succeeds");
        assert_eq!(response.status, 200, "{path}: {response:?}");
        String::from_utf8_lossy(&response.body).into_owned()
    }

    async fn fence(&self, slot: &str) -> i64 {
        let slots = self.restored.database.collection::<Document>("slots");
        let slot = slots.find_one(doc! { "_id": slot }).await.expect("it reads");
        slot.expect("it is there").get_i64("fence").expect("it has a fence")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stored_user_logs_in_with_the_password_as_typed_and_with_no_other() {
    for release in RELEASES {
        let opened = Opened::new(release).await;
        let users = opened.restored.documents("users").await;
        assert!(users.len() >= 3, "{release}");
        for user in &users {
            opened.login(text(user, "email")).await;
            let wrong = credentials(text(user, "email"), "thirteen cafe\u{301}s please");
            problem(&opened.service.post("/login", None, &wrong).await, 401);
        }
        opened.restored.discard().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_shows_each_stored_slot_as_it_is_stored() {
    for release in RELEASES {
        let opened = Opened::new(release).await;
        let olga = opened.login(ORGANISER).await;
        let slots = opened.restored.documents("slots").await;
        assert!(slots.len() >= 7, "{release}");
        let all = opened.json("/slots", &olga).await;
        assert_eq!(all["slots"].as_array().map(Vec::len), Some(slots.len()), "{all}");

        for slot in &slots {
            let [id, title, day] = ["_id", "title", "day"].map(|field| text(slot, field));
            let time = |field| slot.get_datetime(field).ok()?.try_to_rfc3339_string().ok();
            let shown = json!({
                "id": id, "title": title, "day": day, "starts": time("starts"), "ends": time("ends"),
                "booked": booker(slot).is_some(), "mine": false,
            });
            assert_eq!(opened.json(&format!("/slots/{id}"), &olga).await, shown);
            for list in [&all, &opened.json(&format!("/slots?day={day}"), &olga).await] {
                assert!(
                    list["slots"].as_array().is_some_and(|list| list.contains(&shown)),
                    "{list}"
                );
            }
            let events = format!("/page/days/{day}/events");
            for page in [
                opened.page(&format!("/page/days/{day}"), &olga).await,
                opened.page(&format!("/page/organise/{day}"), &olga).await,
                Events::open(&opened.service, &events, None).await.next_list().await,
            ] {
                assert!(page.contains(id) && page.contains(title), "{title:?} is missing: {page}");
            }
            for redirect in [format!("/page/slots/{id}"), format!("/page/days/{day}/next-free")] {
                let response = opened.service.get(&redirect, None).await;
                assert_eq!(response.status, 303, "{redirect}: {response:?}");
            }
        }
        opened.restored.discard().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stored_booking_is_shown_to_its_user_and_to_organisers() {
    for release in RELEASES {
        let opened = Opened::new(release).await;
        let olga = opened.login(ORGANISER).await;
        let users = opened.restored.documents("users").await;
        let emails: BTreeMap<_, _> =
            users.iter().map(|user| (text(user, "_id"), text(user, "email"))).collect();
        let slots = opened.restored.documents("slots").await;
        let bookings: Vec<_> =
            slots.iter().filter_map(|slot| Some((text(slot, "_id"), booker(slot)?))).collect();
        assert!(bookings.len() >= 2, "{release}");
        for (slot, user) in bookings {
            let booking = opened.json(&format!("/slots/{slot}/booking"), &olga).await;
            assert_eq!(booking["email"], emails[user], "{booking}");
            let token = opened.login(emails[user]).await;
            assert!(opened.json("/me/bookings", &token).await.to_string().contains(slot));
            assert!(opened.page("/page/bookings", &token).await.contains(slot));
        }
        opened.restored.discard().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_slots_are_cancelled_booked_and_deleted_under_rising_fences() {
    for release in RELEASES {
        let opened = Opened::new(release).await;
        let service = &opened.service;
        let olga = opened.login(ORGANISER).await;
        let mut tokens = BTreeMap::new();
        for user in opened.restored.documents("users").await {
            tokens.insert(text(&user, "_id").to_owned(), opened.login(text(&user, "email")).await);
        }
        for slot in opened.restored.documents("slots").await {
            let id = text(&slot, "_id");
            let stored = opened.fence(id).await;
            if let Some(user) = booker(&slot) {
                problem(&service.book(id, &olga).await, 409);
                assert_eq!(service.cancel(id, &tokens[user]).await.status, 200, "{slot}");
            }
            assert_eq!(service.book(id, &olga).await.status, 201, "{slot}");
            assert!(opened.fence(id).await > stored, "{slot}");
            assert_eq!(service.cancel(id, &olga).await.status, 200, "{slot}");
            assert_eq!(service.delete(id, &olga).await.status, 204, "{slot}");
        }
        opened.restored.discard().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_idempotency_key_creates_no_second_slot() {
    let opened = Opened::new("07581bf").await;
    let olga = opened.login(ORGANISER).await;
    let before = opened.restored.documents("slots").await;
    let slot = json!({
        "title": "Massage", "starts": "2031-03-11T09:00:00Z", "ends": "2031-03-11T10:00:00Z",
    });
    let series = json!({
        "title": "Tennis", "day": "2031-03-29", "until": "2031-03-31", "from": "09:00", "to": "10:00",
        "zone": "Europe/Berlin", "repeat": "daily",
    });
    for (path, key, body) in [("/slots", "massage", slot), ("/series", "tennis", series)] {
        let request = Request::post(path)
            .header("authorization", format!("Bearer {olga}"))
            .header("content-type", "application/json")
            .header("idempotency-key", key)
            .body(body.to_string().into());
        let response = opened.service.client().await.send(request.expect("it is a request")).await;
        assert_eq!(response.expect("the request succeeds").status, 201, "{path}");
    }
    assert_eq!(opened.restored.documents("slots").await, before);
    opened.restored.discard().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_fence_is_not_reported_as_a_locked_slot() {
    let opened = Opened::new(RELEASES[0]).await;
    let olga = opened.login(ORGANISER).await;
    let stored = opened.restored.documents("slots").await;
    let free = stored.iter().find(|slot| booker(slot).is_none()).expect("a slot is free");

    let id = text(free, "_id");
    let slots = opened.restored.database.collection::<Document>("slots");
    let damage = doc! { "$set": { "fence": "7" } };
    slots.update_one(doc! { "_id": id }, damage).await.expect("it writes");

    problem(&opened.service.book(id, &olga).await, 500);
    opened.restored.discard().await;
}
