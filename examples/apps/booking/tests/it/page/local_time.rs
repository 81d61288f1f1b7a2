//! Times in the browser's zone, beside those in UTC.

use std::process::Stdio;

use booking::domain::Role;
use serde_json::json;

use super::accessibility;
use super::browser::{Browser, with_browser};
use super::visitor::{Visitor, html};
use crate::service::{Service, token_at};

const START: &str = "2027-03-20T12:00:00Z";

/// A slot, and how it is shown in a zone.
const SHOWN: [(&str, &str, &str, &str); 7] = [
    ("2027-03-27T09:00:00Z", "2027-03-27T10:00:00Z", "Europe/Berlin", "10:00–11:00 CET"),
    // Clocks go from 2 to 3.
    ("2027-03-28T00:30:00Z", "2027-03-28T01:30:00Z", "Europe/Berlin", "01:30 CET–03:30 CEST"),
    ("2027-03-29T09:00:00Z", "2027-03-29T10:00:00Z", "Europe/Berlin", "11:00–12:00 CEST"),
    ("2027-03-29T21:30:00Z", "2027-03-29T22:30:00Z", "Europe/Berlin", "23:30–Tue 00:30 CEST"),
    // Clocks go from 3 to 2.
    ("2027-10-31T00:30:00Z", "2027-10-31T01:30:00Z", "Europe/Berlin", "02:30 CEST–02:30 CET"),
    ("2027-04-01T02:00:00Z", "2027-04-01T03:00:00Z", "America/New_York", "Wed 22:00–23:00 GMT-4"),
    ("2027-04-02T18:30:00Z", "2027-04-02T19:30:00Z", "Asia/Kathmandu", "Sat 00:15–01:15 GMT+5:45"),
];

#[tokio::test(flavor = "multi_thread")]
async fn times_are_shown_in_the_zone_of_the_browser_too() {
    let service = Service::start_at(START, &[], "", "", Stdio::null()).await;
    let url = format!("http://{}", service.replica.address());
    let (olga, ann) = (token_at(START, Role::Organiser), token_at(START, Role::Guest));
    let mut slots = Vec::new();
    for (starts, ends, ..) in SHOWN {
        let slot = json!({ "title": "Yoga", "starts": starts, "ends": ends });
        let slot = service.post("/slots", Some(&olga), &slot).await.json();
        slots.push(slot["id"].as_str().expect("it has an id").to_owned());
    }
    let day = |starts: &str| format!("/page/days/{}", &starts[..10]);
    let without_script = html(&Visitor::new(&service).get(&day(SHOWN[0].0)).await);
    assert!(without_script.contains("Times are in UTC."), "{without_script}");

    with_browser(async |browser: Browser| {
        for ((starts, _, zone, shown), slot) in SHOWN.into_iter().zip(&slots) {
            browser.set_time_zone(zone).await;
            browser.open(&format!("{url}{}", day(starts))).await;
            let local = format!("#slot-{slot} .local");
            assert_eq!(browser.text(&local).await.as_deref(), Some(shown), "{starts} in {zone}");
        }
        // Slots from the stream get local times too, and adding them is not announced as a change.
        let live = "document.querySelector('#live').textContent === 'Live updates are on.'";
        browser.wait_for(live).await;
        assert_eq!(browser.text("#news").await.as_deref(), Some(""));
        let (starts, .., shown) = SHOWN[6];
        assert_eq!(service.book(&slots[6], &ann).await.status, 201);
        browser.wait_for("document.querySelector('.slot').dataset.state === 'Taken'").await;
        assert_eq!(browser.text(".slot .local").await.as_deref(), Some(shown), "{starts}");
        accessibility::check(&browser, "local-time").await;

        browser.set_time_zone("UTC").await;
        browser.open(&format!("{url}{}", day(starts))).await;
        browser.wait_for(live).await;
        assert_eq!(browser.text(".local").await, None, "there is nothing to add");
        assert_eq!(browser.console_errors().await, [""; 0]);
        browser
    })
    .await;
}
