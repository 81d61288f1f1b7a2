//! A password has two spellings: as it was typed, and in Unicode's normal form C (NFC).

use crate::service::{Service, credentials, problem};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_meets_the_rules_as_typed_or_in_nfc() {
    let service = Service::embedded(&[]).await;
    for (email, password) in [
        ("twelve-as-typed@example.org", "eleven cafe\u{301}".to_owned()),
        ("longest-as-typed@example.org", format!("\u{95b}{}c", "ab".repeat(63))),
        ("longest-in-nfc@example.org", "e\u{301}a".repeat(64)),
    ] {
        let account = credentials(email, &password);
        assert_eq!(service.post("/register", None, &account).await.status, 201, "{email}");
        assert_eq!(service.post("/login", None, &account).await.status, 200, "{email}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_spelling_does_not_reveal_whether_an_account_exists() {
    let service = Service::embedded(&["--dev"]).await;
    let hashed = "booking_passwords_hashed_total";
    for email in ["ann@example.org", "nobody@example.org"] {
        let before = service.metric(hashed).await;
        let wrong = credentials(email, "a wrong cafe\u{301} password");
        problem(&service.post("/login", None, &wrong).await, 401);
        assert_eq!(service.metric(hashed).await - before, 2.0, "{email}");
    }
}
