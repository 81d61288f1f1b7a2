//! What organisers do, alone and against bookings.

use std::process::Stdio;
use std::sync::Arc;

use booking::domain::Role;
use booking::repository::{Repository, SlotQuery};
use hyper::{Method, Request};
use serde_json::{Value, json};
use test_support::RedisServer;
use tokio::task::JoinSet;

use crate::service::{
    SECTIONS, Service, database, discard, fields, locks_in, now, problem, repository, slot_in,
    token, token_at,
};

/// Yoga on the clocks of Berlin.
fn series(day: &str, repeat: &str, until: &str) -> Value {
    json!({
        "title": "Yoga", "day": day, "from": "09:00", "to": "10:00",
        "zone": "Europe/Berlin", "repeat": repeat, "until": until,
    })
}

/// When the slots start that a request has created.
async fn starts(service: &Service, created: &Value) -> Vec<String> {
    let mut starts = Vec::new();
    for id in created["slots"].as_array().expect("it has slots") {
        let slot = service.get(&format!("/slots/{}", id.as_str().unwrap_or_default()), None).await;
        starts.push(slot.json()["starts"].as_str().unwrap_or_default().to_owned());
    }
    starts
}

#[tokio::test(flavor = "multi_thread")]
async fn only_organisers_create_and_delete_slots_and_see_who_has_them() {
    let service = Service::embedded(&[]).await;
    let (free, taken) = (service.slot(24).await, service.slot(24).await);
    let ann = token(Role::Guest);
    assert_eq!(service.book(&taken, &ann).await.status, 201);
    let day = now().date().to_string();
    for (method, path, body) in [
        (Method::POST, "/slots".to_owned(), Some(slot_in(24))),
        (Method::POST, "/series".to_owned(), Some(series(&day, "daily", ""))),
        // The refusal does not depend on the body.
        (Method::POST, "/series".to_owned(), Some(json!([]))),
        (Method::DELETE, format!("/slots/{free}"), None),
        (Method::DELETE, format!("/slots/{taken}"), None),
        (Method::GET, format!("/slots/{taken}/booking"), None),
        (Method::GET, "/slots/none/booking".to_owned(), None),
    ] {
        let call_with =
            async |token| service.call(method.clone(), &path, token, body.as_ref()).await;
        problem(&call_with(None).await, 401);
        problem(&call_with(Some(&ann)).await, 403);
    }
    let slots = service.get("/slots", None).await.json()["slots"].as_array().map(Vec::len);
    assert_eq!(slots, Some(2), "nothing was created or deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_keeps_its_local_time_when_clocks_change() {
    let start = "2027-03-20T12:00:00Z";
    let service = Service::start_at(start, &[], "", "", Stdio::null()).await;
    let olga = token_at(start, Role::Organiser);
    let spring = series("2027-03-26", "weekdays", "2027-03-29");
    let created = service.post("/series", Some(&olga), &spring).await;
    assert_eq!(created.status, 201, "{created:?}");
    let expected = ["2027-03-26T08:00:00Z", "2027-03-29T07:00:00Z"];
    assert_eq!(starts(&service, &created.json()).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_key_creates_no_slot_of_a_series_twice() {
    let service = Service::embedded(&[]).await;
    let olga = token(Role::Organiser);
    let day = |days| (now().date() + time::Duration::days(days)).to_string();
    let create = async |until: &str| {
        let request = Request::post("/series")
            .header("content-type", "application/json")
            .header("authorization", format!("Bearer {olga}"))
            .header("idempotency-key", "s-1")
            .body(series(&day(2), "daily", until).to_string().into());
        let response = service.client().await.send(request.expect("a request")).await;
        let response = response.expect("the request succeeds");
        assert_eq!(response.status, 201, "{response:?}");
        response.json()["slots"].as_array().expect("it has slots").clone()
    };
    let first = create(&day(4)).await;
    assert_eq!(first.len(), 3);
    assert_eq!(create(&day(4)).await, first);
    let longer = create(&day(5)).await;
    assert_eq!((&longer[..3], longer.len()), (&first[..], 4));
    let slots = service.get("/slots", None).await.json()["slots"].as_array().map(Vec::len);
    assert_eq!(slots, Some(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_that_is_wrong_or_too_long_creates_nothing() {
    let service = Service::embedded(&["--horizon-days", "3660"]).await;
    let olga = token(Role::Organiser);
    let day = |days| (now().date() + time::Duration::days(days)).to_string();
    let all = ["title", "day", "from", "to", "zone", "repeat", "until"];
    let mut unknown = series(&day(2), "daily", &day(3));
    unknown["evil"] = "x".into();
    let mut number = series(&day(2), "daily", &day(3));
    number["zone"] = 7.into();
    for (body, wrong) in [
        (json!({}), all.to_vec()),
        (number, vec!["zone"]),
        (unknown, vec![]),
        (series(&day(-2), "daily", ""), vec!["day"]),
        (series(&day(2), "daily", &day(402)), vec!["until"]),
        (series(&day(2), "weekly", &day(4000)), vec!["until"]),
    ] {
        assert_eq!(fields(&service.post("/series", Some(&olga), &body).await), wrong, "{body}");
    }
    let slots = service.get("/slots", None).await.json()["slots"].as_array().map(Vec::len);
    assert_eq!(slots, Some(0));
    let most = series(&day(2), "daily", &day(401));
    let created = service.post("/series", Some(&olga), &most).await.json();
    assert_eq!(created["slots"].as_array().map(Vec::len), Some(400));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_a_user_has_is_deleted_after_the_user_has_cancelled() {
    let service = Service::embedded(&["--dev"]).await;
    let olga = token(Role::Organiser);
    let body = json!({ "email": "ann@example.org", "password": crate::service::PASSWORD });
    let login = service.post("/login", None, &body).await.json();
    let ann = login["token"].as_str().expect("she has an account");
    let slot = service.slot(24 * 5).await;
    let owner = format!("/slots/{slot}/booking");
    problem(&service.get(&owner, Some(&olga)).await, 404);
    assert_eq!(service.book(&slot, ann).await.status, 201);
    assert_eq!(service.get(&owner, Some(&olga)).await.json()["email"], "ann@example.org");
    assert_eq!(problem(&service.delete(&slot, &olga).await, 409)["type"], "/docs#booked");
    assert_eq!(service.cancel(&slot, ann).await.status, 200, "it is hers still");
    assert_eq!(service.delete(&slot, &olga).await.status, 204);
    problem(&service.delete(&slot, &olga).await, 404);
    problem(&service.book(&slot, ann).await, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_is_being_booked_is_not_deleted() {
    let service = Service::embedded(&["--dev", "--think-ms", "3000"]).await;
    let slot = service.slot(24).await;
    let ann = token(Role::Guest);
    let (booked, ()) = tokio::join!(service.book(&slot, &ann), async {
        service.wait_for_metric(SECTIONS, 1.0).await;
        let refused = service.delete(&slot, &token(Role::Organiser)).await;
        assert_eq!(problem(&refused, 423)["type"], "/docs#locked");
    });
    assert_eq!(booked.status, 201, "{booked:?}");
}

/// Books a slot and cancels it again until it is deleted. While it is booked, it is there.
async fn book_until_deleted(service: &Service, slot: &str, user: &str) {
    loop {
        match service.book(slot, user).await.status.as_u16() {
            200 | 201 => {
                let seen = service.get(&format!("/slots/{slot}"), Some(user)).await;
                assert_eq!((seen.status.as_u16(), &seen.json()["mine"]), (200, &true.into()));
                let cancelled = service.cancel(slot, user).await;
                assert_eq!(cancelled.status, 200, "the booking was lost: {cancelled:?}");
            }
            409 | 423 => {}
            404 => return,
            other => panic!("{other} for {slot}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_deletion_takes_a_booking_away_and_no_deleted_slot_is_booked() {
    let redis = RedisServer::start();
    let database = database();
    let mut replicas = Vec::new();
    for _ in 0..2 {
        replicas.push(Arc::new(Service::served(&redis.url(), &database, &[]).await));
    }
    let mut users = JoinSet::new();
    let mut organisers = JoinSet::new();
    for _ in 0..8 {
        let slot = replicas[0].slot(24).await;
        let tokens = [(); 3].map(|()| token(Role::Guest));
        // So that there is a booking to lose, however slow the users are.
        assert_eq!(replicas[0].book(&slot, &tokens[0]).await.status, 201);
        for (number, user) in tokens.into_iter().enumerate() {
            let (service, slot) = (replicas[number % 2].clone(), slot.clone());
            users.spawn(async move { book_until_deleted(&service, &slot, &user).await });
        }
        let service = replicas[1].clone();
        organisers.spawn(async move {
            let olga = token(Role::Organiser);
            loop {
                match service.delete(&slot, &olga).await.status.as_u16() {
                    204 => return,
                    409 | 423 => {}
                    other => panic!("{other} for {slot}"),
                }
            }
        });
    }
    organisers.join_all().await;
    users.join_all().await;
    let query = SlotQuery { limit: 100, ..SlotQuery::default() };
    let left = repository(&database).await.slots(&query).await.expect("it reads");
    assert_eq!(left, [], "a slot that is deleted stays so");
    assert_eq!(locks_in(&redis), [""; 0]);
    discard(&database).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_may_start_at_any_time_ahead_unless_there_is_a_horizon() {
    let olga = token(Role::Organiser);
    let far = json!({ "title": "Yoga", "starts": "9998-12-31T09:00:00Z", "ends": "9998-12-31T10:00:00Z" });
    let service = Service::embedded(&[]).await;
    assert_eq!(service.post("/slots", Some(&olga), &far).await.status, 201);

    let limited = Service::embedded(&["--horizon-days", "366"]).await;
    assert_eq!(fields(&limited.post("/slots", Some(&olga), &far).await), ["starts"]);
    limited.slot(24 * 364).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_with_an_invisible_character_in_its_title_is_refused() {
    let service = Service::embedded(&[]).await;
    let mut slot = slot_in(24);
    slot["title"] = "Yo\u{200b}ga".into();

    let refused = service.post("/slots", Some(&token(Role::Organiser)), &slot).await;
    assert_eq!(fields(&refused), ["title"]);
}
