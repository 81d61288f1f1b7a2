//! The pages of organisers.

use booking::domain::{Day, Role};
use hyper::Request;

use super::accessibility;
use super::browser::{Browser, with_browser};
use super::visitor::{Visitor, action, between, day_of, encoded, html, item, location};
use super::walk::log_in_as;
use crate::service::{Service, now, token};

const NEW: &str = "/page/slots/new";

/// The page of a slot's day for organisers.
async fn organised(service: &Service, slot: &str) -> String {
    day_of(service, slot).await.replace("/days/", "/organise/")
}

/// An organiser that is logged in.
async fn organiser(service: &Service) -> Visitor<'_> {
    let mut olga = Visitor::new(service);
    olga.cookies.insert("__Host-session".to_owned(), token(Role::Organiser));
    olga.get("/").await;
    olga
}

/// The date `days` days from now.
fn day(days: i64) -> String {
    (now().date() + time::Duration::days(days)).to_string()
}

/// How many slots there are.
async fn count(service: &Service) -> usize {
    service.get("/slots?limit=200", None).await.json()["slots"].as_array().map_or(0, Vec::len)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_organiser_sees_who_has_a_slot_and_deletes_the_free_ones() {
    let service = Service::embedded(&[]).await;
    let (free, taken) = (service.slot(24).await, service.slot(24).await);
    let mut ann = Visitor::registered(&service, "ann@example.org").await;
    ann.post(&action(&taken, "book"), &[]).await;
    let page = organised(&service, &free).await;
    let day = html(&ann.get(&day_of(&service, &free).await).await);
    assert!(!day.contains("/page/organise/"), "{day}");

    let mut olga = organiser(&service).await;
    let day = html(&olga.get(&day_of(&service, &free).await).await);
    assert!(day.contains(&format!("href=\"{page}\"")) && !day.contains("ann@"), "{day}");
    let shown = html(&olga.get(&page).await);
    assert!(item(&shown, &free).contains(">Delete<"), "{shown}");
    let booked = item(&shown, &taken);
    assert!(booked.contains("ann@example.org") && !booked.contains("<button"), "{booked}");

    let kept = olga.post(&action(&taken, "delete"), &[("next", &page)]).await;
    assert_eq!(kept.status, 409);
    assert!(html(&kept).contains("once the user has cancelled"), "{kept:?}");
    assert!(html(&kept).contains(&format!("href=\"{page}\"")), "it leads back: {kept:?}");
    for _ in 0..2 {
        // A form that is sent twice gets the same response.
        let deleted = olga.post(&action(&free, "delete"), &[("next", &page)]).await;
        assert_eq!(location(&deleted), page);
        let shown = olga.follow(&deleted).await;
        assert!(shown.contains("The slot is deleted.") && !shown.contains(&free), "{shown}");
    }
    assert_eq!(count(&service).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_creates_its_slots_once_and_others_after_a_change() {
    let service = Service::embedded(&[]).await;
    let mut olga = organiser(&service).await;
    let form = html(&olga.get(&format!("{NEW}?day={}", day(7))).await);
    assert!(form.contains(&format!("value=\"{}\"", day(7))), "{form}");
    let key = between(&form, "name=\"key\" value=\"", "\"").expect("each form has a key");
    let (first, last, later) = (day(7), day(9), day(10));
    let send = async |olga: &mut Visitor<'_>, until: &str| {
        let fields = [
            ("key", key.as_str()),
            ("title", "Yoga"),
            ("day", &first),
            ("from", "09:00"),
            ("to", "10:00"),
            ("zone", "UTC"),
            ("repeat", "daily"),
            ("until", until),
        ];
        let response = olga.post(NEW, &fields).await;
        assert_eq!(location(&response), format!("/page/organise/{first}"));
        olga.follow(&response).await
    };
    for _ in 0..2 {
        assert!(send(&mut olga, &last).await.contains("3 slots are created."));
        assert_eq!(count(&service).await, 3);
    }
    assert!(send(&mut olga, &later).await.contains("4 slots are created."));
    assert_eq!(count(&service).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_organisers_have_these_pages() {
    let service = Service::embedded(&[]).await;
    let slot = service.slot(24).await;
    let page = organised(&service, &slot).await;
    let mut ann = Visitor::registered(&service, "ann@example.org").await;
    let delete = action(&slot, "delete");
    let nonsense = ["/page/organise/none", "/page/organise/2027-01-01?page=x"];
    for path in [&page, NEW, nonsense[0], nonsense[1]] {
        let refused = ann.get(path).await;
        assert_eq!(refused.status, 403, "{path}");
        assert!(html(&refused).contains("Only organisers may do that."), "{refused:?}");
        let stranger = location(&Visitor::new(&service).get(path).await);
        assert!(stranger.starts_with("/page/login?next=/"), "{path}: {stranger}");
    }
    for path in [NEW, &delete] {
        assert_eq!(ann.post(path, &[("next", &page)]).await.status, 403, "{path}");
    }
    // Nor does another site's page do it in an organiser's name.
    let mut olga = organiser(&service).await;
    for path in [NEW, &delete] {
        let form = olga.form(path);
        let forged = olga.send(form, encoded(&[("csrf", &ann.csrf)])).await;
        assert_eq!(forged.status, 403, "{path}");
        let right = olga.csrf.clone();
        let elsewhere = Request::post(path)
            .header("content-type", "application/x-www-form-urlencoded")
            .header("sec-fetch-site", "cross-site");
        let forged = olga.send(elsewhere, encoded(&[("csrf", &right)])).await;
        assert_eq!(forged.status, 403, "{path}");
    }
    assert_eq!(count(&service).await, 1);
    for path in nonsense {
        assert_eq!(olga.get(path).await.status, 404, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_day_without_free_slots_leads_to_the_next_one_that_has_some() {
    let service = Service::embedded(&["--per-day", "10"]).await;
    let mut ann = Visitor::registered(&service, "ann@example.org").await;
    let today = Day::of(now());
    let next_free = async |ann: &mut Visitor<'_>, day: Day| {
        let page = html(&ann.get(&format!("/page/days/{day}")).await);
        let link = format!("/page/days/{day}/next-free");
        assert!(page.contains(&format!("href=\"{link}\"")), "{page}");
        ann.get(&link).await
    };
    let response = next_free(&mut ann, today).await;
    assert_eq!(location(&response), format!("/page/days/{today}"));
    assert!(ann.follow(&response).await.contains("No later day has a free slot."));

    // Both start at midnight, which is of the later day.
    let (full, free) = (service.slot(48).await, service.slot(72).await);
    let link = format!("{}#slot-{full}", day_of(&service, &full).await);
    assert_eq!(location(&next_free(&mut ann, today).await), link);
    let before = today.next().next();
    assert_eq!(location(&next_free(&mut ann, before).await), link);
    ann.post(&action(&full, "book"), &[]).await;
    let link = format!("{}#slot-{free}", day_of(&service, &free).await);
    assert_eq!(location(&next_free(&mut ann, before.next()).await), link);
    // From a past day, the link skips the slots that have already started.
    let past = Day::parse("2001-01-01").expect("it is a day");
    assert_eq!(location(&next_free(&mut ann, past).await), link);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_organiser_works_with_the_keyboard() {
    let service = Service::embedded(&["--dev", "--unlimited"]).await;
    let (free, taken) = (service.slot(97).await, service.slot(98).await);
    let mut bob = Visitor::registered(&service, "bob.the.builder@example.org").await;
    bob.post(&action(&taken, "book"), &[]).await;
    let url = format!("http://{}", service.replica.address());
    let page = day_of(&service, &free).await;
    with_browser(async |browser: Browser| {
        browser.set_time_zone("Europe/Berlin").await;
        log_in_as(&browser, &url, "organiser@example.org").await;
        browser.open(&format!("{url}{page}")).await;
        browser.tab_to(".call a").await;
        browser.enter().await;
        browser.wait_for("!!document.querySelector('button.delete')").await;
        accessibility::check(&browser, "organise").await;
        browser.tab_to("a[href^='/page/slots/new']").await;
        browser.enter().await;
        browser.wait_for("document.querySelector('#zone')?.value === 'Europe/Berlin'").await;
        accessibility::check(&browser, "new-slots").await;
        browser.tab_to("#to").await;
        browser.press("0800").await;
        browser.tab_to("button.book").await;
        browser.enter().await;
        browser.wait_for_focus(".problem").await;
        accessibility::check(&browser, "new-slots-error").await;
        let wrong = browser.text(".problem").await.unwrap_or_default();
        assert!(wrong.contains("Title must have") && wrong.contains("To must be"), "{wrong}");
        browser.tab_to(".problem a[href='#title']").await;
        browser.enter().await;
        browser.wait_for_focus("#title").await;
        browser.press("Pilates").await;
        browser.tab_to("#to").await;
        browser.press("1130").await;
        browser.tab_to("button.book").await;
        browser.enter().await;
        browser.wait_for("document.querySelectorAll('.slot').length === 3").await;
        browser.wait_for_focus(".notice").await;
        accessibility::check(&browser, "created").await;
        browser.tab_to(&format!("#slot-{free} button")).await;
        browser.enter().await;
        browser.wait_for("document.querySelectorAll('.slot').length === 2").await;
        let console_errors = browser.console_errors().await;
        assert!(console_errors.iter().all(|text| text.contains("400")), "{console_errors:?}");
        browser
    })
    .await;
}
