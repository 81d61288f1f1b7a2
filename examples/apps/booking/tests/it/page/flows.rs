//! Everything that can be done, by links and forms alone.

use std::process::Stdio;

use booking::domain::{Day, Role};
use hyper::{Method, Request};
use test_support::RedisServer;

use super::visitor::{Visitor, action, between, day_of, html, item, location};
use crate::service::{PASSWORD, SECTIONS, Service, now, token};

#[tokio::test(flavor = "multi_thread")]
async fn a_user_registers_logs_out_and_logs_in_again() {
    let service = Service::embedded(&[]).await;
    let mut ann = Visitor::new(&service);
    ann.get("/page/register?next=/page/days/2999-01-01").await;
    let fields =
        [("email", "Ann@Example.org"), ("password", PASSWORD), ("next", "/page/days/2999-01-01")];
    let response = ann.post("/page/register", &fields).await;
    assert_eq!(location(&response), "/page/days/2999-01-01");
    let page = ann.follow(&response).await;
    assert!(page.contains("Welcome!") && page.contains("ann@example.org"), "{page}");
    let again = html(&ann.get("/").await);
    assert!(!again.contains("Welcome!"), "it is said once: {again}");

    let response = ann.post("/page/logout", &[]).await;
    let page = ann.follow(&response).await;
    assert!(page.contains("You are logged out.") && !page.contains("ann@"), "{page}");
    assert!(ann.cookies.is_empty(), "{:?}", ann.cookies);

    ann.get("/page/login").await;
    let response =
        ann.post("/page/login", &[("email", "ann@example.org"), ("password", PASSWORD)]).await;
    let page = ann.follow(&response).await;
    assert!(page.contains("ann@example.org") && page.contains("Log out"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_link_returns_an_error_page() {
    let service = Service::embedded(&[]).await;
    let response = Visitor::new(&service).get("/page/nothing/at/all").await;
    assert_eq!(response.status, 404);
    assert_eq!(response.header("content-type"), Some("text/html; charset=utf-8"));
    assert!(html(&response).contains("There is no such page."), "{response:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_error_of_a_page_route_is_html() {
    let service = Service::embedded(&[]).await;
    let large = "a".repeat(20 * 1024);
    for (method, path, body, status) in [
        (Method::GET, "/page", "", 404),
        (Method::GET, "/page/assets/nothing", "", 404),
        (Method::GET, "/page/logout", "", 405),
        (Method::POST, "/", "", 405),
        (Method::POST, "/page/login", &large, 413),
    ] {
        let request = Request::builder().method(method).uri(path).body(body.to_owned().into());
        let response = service.client().await.send(request.expect("a request")).await;
        let response = response.expect("the request succeeds");
        assert_eq!(response.status, status, "{path}");
        assert_eq!(response.header("content-type"), Some("text/html; charset=utf-8"), "{path}");
        assert_eq!(response.header("allow").is_some(), status == 405, "{path}");
        let policy = response.header("content-security-policy").unwrap_or_default();
        assert!(policy.contains("style-src 'self'"), "{path}: {policy}");
        assert!(html(&response).ends_with("</html>"), "{path}: {response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_is_booked_and_cancelled_and_others_see_it() {
    let service = Service::embedded(&[]).await;
    let slot = service.slot(24).await;
    let day = day_of(&service, &slot).await;
    let mut ann = Visitor::registered(&service, "ann@example.org").await;
    let mut stranger = Visitor::new(&service);
    assert!(item(&html(&ann.get(&day).await), &slot).contains(">Book<"));

    let response = ann.post(&action(&slot, "book"), &[]).await;
    assert_eq!(location(&response), day);
    let page = ann.follow(&response).await;
    assert!(page.contains("You have booked Yoga, 00:00 UTC."), "{page}");
    assert!(item(&page, &slot).contains("data-state=\"Yours\""), "{page}");
    let seen = item(&html(&stranger.get(&day).await), &slot);
    assert!(seen.contains("data-state=\"Taken\"") && !seen.contains("<button"), "{seen}");

    let own = html(&ann.get("/page/bookings").await);
    let year = day["/page/days/".len()..][..4].to_owned();
    let button = between(&item(&own, &slot), ">Cancel<span class=\"unseen\">", "<");
    assert!(button.is_some_and(|name| name.ends_with(&year)), "it says of which day: {own}");
    assert_eq!(location(&stranger.get("/page/bookings").await), "/page/login?next=/page/bookings");

    let again = ann.post(&action(&slot, "book"), &[]).await;
    assert_eq!(location(&again), day, "to book it again is no error");

    let response = ann.post(&action(&slot, "cancel"), &[]).await;
    let page = ann.follow(&response).await;
    assert!(page.contains("You have cancelled Yoga"), "{page}");
    let own = html(&ann.get("/page/bookings").await);
    assert!(own.contains("You have booked nothing."), "{own}");
    let seen = item(&html(&stranger.get(&day).await), &slot);
    assert!(seen.contains("data-state=\"Free\"") && !seen.contains("<button"), "{seen}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_that_is_sent_twice_does_its_work_once_and_says_so_twice() {
    let service = Service::embedded(&[]).await;
    let slot = service.slot(24).await;
    let day = day_of(&service, &slot).await;
    let mut ann = Visitor::new(&service);
    ann.get("/page/register").await;
    let mut second = Visitor::new(&service);
    (second.cookies, second.csrf) = (ann.cookies.clone(), ann.csrf.clone());
    let fields = [("email", "ann@example.org"), ("password", PASSWORD)];
    ann.post("/page/register", &fields).await;
    // A browser shows only the response to the second click.
    let page = second.post("/page/register", &fields).await;
    assert!(second.follow(&page).await.contains("Welcome!"));

    for (form, text) in [("book", "You have booked Yoga"), ("cancel", "You have cancelled Yoga")] {
        assert_eq!(location(&second.post(&action(&slot, form), &[]).await), day);
        let response = second.post(&action(&slot, form), &[]).await;
        let page = second.follow(&response).await;
        assert!(page.contains(text), "{page}");
    }

    // A second click arrives after the response to the first, but before the next page has loaded.
    for form in ["/page/register", "/page/login"] {
        let late = ann.post(form, &fields).await;
        assert_eq!(location(&late), "/", "{form}");
    }
    let as_bob = [("email", "bob@example.org"), fields[1]];
    assert_eq!(ann.post("/page/login", &as_bob).await.status, 403, "she is not bob");

    let mut other = Visitor::new(&service);
    other.get("/page/register").await;
    let taken = other.post("/page/register", &fields).await;
    assert_eq!(taken.status, 409, "the password alone opens nothing: {taken:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_anonymous_visitor_is_prompted_to_log_in() {
    let service = Service::embedded(&[]).await;
    let slot = service.slot(24).await;
    let mut visitor = Visitor::new(&service);
    visitor.get("/page/login").await;
    let response = visitor.post(&action(&slot, "book"), &[]).await;
    assert_eq!(location(&response), "/page/login?next=/");
    let page = visitor.follow(&response).await;
    assert!(page.contains("Log in first"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_is_being_booked_is_a_423_with_a_way_to_try_again() {
    let service = Service::embedded(&["--dev", "--unlimited", "--think-ms", "25000"]).await;
    let slot = service.slot(24).await;
    let mut ann = Visitor::registered(&service, "eve@example.org").await;
    let other = token(Role::Guest);
    let booking = service.book(&slot, &other);
    let meanwhile = async {
        service.wait_for_metric(SECTIONS, 1.0).await;
        let response = ann.post(&action(&slot, "book"), &[]).await;
        assert_eq!(response.status, 423, "{response:?}");
        assert!(response.header("retry-after").is_some(), "{response:?}");
        let page = html(&response);
        for part in [
            "Somebody is booking this slot right now.",
            "Try again in a moment.",
            ">Try again<",
            &action(&slot, "book"),
            "<title>Error: ",
        ] {
            assert!(page.contains(part), "{part:?} is missing: {page}");
        }
        // The browser may request the URL that is now in its address bar with GET.
        let shown = ann.get(&action(&slot, "book")).await;
        assert_eq!(location(&shown), format!("{}#slot-{slot}", day_of(&service, &slot).await));
    };
    tokio::select! {
        response = booking => panic!("the other was to be thinking still: {response:?}"),
        () = meanwhile => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn error_pages_have_the_status_of_their_error() {
    let service = Service::embedded(&["--per-day", "1"]).await;
    let (first, second) = (service.slot(24).await, service.slot(24).await);
    let mut ann = Visitor::registered(&service, "ann@example.org").await;
    let mut bob = Visitor::registered(&service, "bob@example.org").await;
    ann.post(&action(&first, "book"), &[]).await;

    let taken = bob.post(&action(&first, "book"), &[]).await;
    assert_eq!(taken.status, 409);
    assert!(html(&taken).contains("This slot is taken."), "{taken:?}");
    let limit = ann.post(&action(&second, "book"), &[]).await;
    assert_eq!(limit.status, 409);
    assert!(html(&limit).contains("reached the limit"), "{limit:?}");
    let foreign = bob.post(&action(&first, "cancel"), &[]).await;
    assert_eq!(foreign.status, 403);
    assert!(html(&foreign).contains("Somebody else has this slot."), "{foreign:?}");
    for id in ["nonsense", "00000000-0000-4000-8000-000000000000"] {
        let missing = bob.post(&action(id, "book"), &[]).await;
        assert_eq!(missing.status, 404);
        assert!(html(&missing).contains("There is no such slot."), "{missing:?}");
    }
    for path in ["/page/days/2999-02-30", "/page/days/today", "/page/days/%ff"] {
        let missing = bob.get(path).await;
        assert_eq!(missing.status, 404);
        assert!(html(&missing).contains("There is no such day."), "{missing:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_redis_nothing_is_booked_and_the_page_says_so() {
    let redis = RedisServer::start();
    let service = Service::start(&[], &redis.url(), "", Stdio::null()).await;
    let slot = service.slot(24).await;
    let mut ann = Visitor::registered(&service, "ann@example.org").await;
    drop(redis);
    let response = ann.post(&action(&slot, "book"), &[]).await;
    assert_eq!(response.status, 503, "{response:?}");
    assert!(response.header("retry-after").is_some());
    let page = html(&response);
    assert!(page.contains("Nothing was changed.") && page.contains(">Try again<"), "{page}");
    assert!(item(&page, &slot).contains("data-state=\"Free\""), "{page}");
}

/// A booking may still be on its way, and only the slot's lock can rule that out.
#[tokio::test(flavor = "multi_thread")]
async fn without_redis_a_slot_that_looks_free_is_not_reported_as_cancelled() {
    let redis = RedisServer::start();
    let service = Service::start(&[], &redis.url(), "", Stdio::null()).await;
    let slot = service.slot(24).await;
    let mut ann = Visitor::registered(&service, "ann@example.org").await;

    drop(redis);
    let response = ann.post(&action(&slot, "cancel"), &[]).await;

    assert_eq!(response.status, 503, "{response:?}");
    assert!(html(&response).contains(&action(&slot, "cancel")), "she can retry: {response:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_wrong_field_has_its_message_beside_it_and_above() {
    let service = Service::embedded(&[]).await;
    let mut visitor = Visitor::new(&service);
    visitor.get("/page/register").await;
    let fields = [("email", "ann"), ("password", "short secret")];
    let response = visitor.post("/page/register", &[fields[0], ("password", "short")]).await;
    assert_eq!(response.status, 400);
    let page = html(&response);
    for part in [
        "<title>Error: Register",
        "href=\"#email\"",
        "href=\"#password\"",
        "id=\"email-error\"",
        "aria-describedby=\"email-error\"",
        "aria-describedby=\"password-hint password-error\"",
        "value=\"ann\"",
    ] {
        assert!(page.contains(part), "{part:?} is missing: {page}");
    }
    assert_eq!(page.matches("aria-invalid=\"true\"").count(), 2, "{page}");
    assert!(!page.contains("short secret") && !page.contains("value=\"short\""), "{page}");

    visitor.get("/page/login").await;
    let response = visitor.post("/page/login", &[("email", ""), ("password", "")]).await;
    assert_eq!(response.status, 400);
    assert_eq!(html(&response).matches("is missing").count(), 4, "{response:?}");

    Visitor::registered(&service, "ann@example.org").await;
    visitor.get("/page/register").await;
    let fields = [("email", "ann@example.org"), ("password", PASSWORD)];
    let response = visitor.post("/page/register", &fields).await;
    assert_eq!(response.status, 409);
    assert!(html(&response).contains("There is an account"), "{response:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limited_visitor_sees_how_long_to_wait() {
    let service = Service::embedded(&[]).await;
    let mut visitor = Visitor::new(&service);
    visitor.get("/page/login").await;
    let fields = [("email", "ann@example.org"), ("password", "wrong")];
    let mut last = visitor.post("/page/login", &fields).await;
    assert_eq!(last.status, 401);
    assert!(html(&last).contains("Incorrect email or password."), "{last:?}");
    for _ in 0..100 {
        last = visitor.post("/page/login", &fields).await;
        if last.status != 401 {
            break;
        }
    }
    assert_eq!(last.status, 429, "{last:?}");
    let wait = last.header("retry-after").expect("it says when").parse::<u64>();
    assert!(wait.is_ok_and(|wait| wait > 0));
    assert!(html(&last).contains("Try again in "), "{last:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn days_lead_to_each_other() {
    let service = Service::embedded(&[]).await;
    let mut visitor = Visitor::new(&service);
    let page = html(&visitor.get("/page/days/2028-02-29").await);
    for part in [
        "Tuesday, 29 February 2028",
        "<time datetime=\"2028-02-29\">",
        "rel=\"prev\" href=\"/page/days/2028-02-28\"",
        "rel=\"next\" href=\"/page/days/2028-03-01\"",
        "There are no slots on this day.",
    ] {
        assert!(page.contains(part), "{part:?} is missing: {page}");
    }
    let is_today = Day::of(now()).to_string() == "2028-02-29";
    assert_eq!(page.contains("aria-current"), is_today, "{page}");
    let page = html(&visitor.get("/").await);
    // The service may have begun just before midnight.
    let days = [Day::of(now()), Day::of(now()).next()];
    let days = days.map(|day| format!("<time datetime=\"{day}\">"));
    assert!(days.iter().any(|day| page.contains(day)), "{page}");
    assert!(page.contains("aria-current=\"date\""), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_value_of_a_repeated_form_field_counts() {
    let service = Service::embedded(&["--dev"]).await;
    let mut ann = Visitor::new(&service);
    ann.get("/page/login").await;
    let form =
        [("email", "nobody@example.org"), ("email", "ann@example.org"), ("password", PASSWORD)];
    assert_eq!(location(&ann.post("/page/login", &form).await), "/");
}
