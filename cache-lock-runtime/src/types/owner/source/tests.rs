use super::*;

#[test]
fn tokens_are_unique_across_managers() {
    let first = Arc::new(TokenSource::new());
    let second = Arc::new(TokenSource::new());

    let mut seen = std::collections::HashSet::new();
    for _ in 0..1000 {
        assert!(seen.insert(first.next().to_string()));
        assert!(seen.insert(second.next().to_string()));
    }
    assert_ne!(first.next(), second.next());

    let token = first.next();
    let manager = first.register.issued.lock().identity(&first).manager.clone();
    assert_eq!(token, token.clone());
    assert!(token.to_string().starts_with(&format!("cl2:{manager}:")));
    assert_eq!(token.to_string().split(':').count(), 3);
    assert_eq!(first.read(&token.to_string()), Some(token.clone()));
    assert_eq!(second.read(&token.to_string()), None);

    first.register.silent.store(1, Ordering::Relaxed);
    let silent = first.next();
    assert!(silent.to_string().starts_with(&format!("cl0:{manager}:")));
    assert_eq!(first.read(&silent.to_string()), Some(silent));
    assert_eq!(first.read(&token.to_string()), Some(token.clone()), "it stays what it was");

    for text in ["", "cl2:", "cl2:x:", &format!("{token}0"), &token.to_string()[1..]] {
        assert_eq!(first.read(text), None, "{text}");
    }
}

#[test]
fn copies_of_an_idle_manager_make_different_tokens() {
    let tokens = Arc::new(TokenSource::new());
    drop(tokens.next());
    let copy = || {
        let copy = TokenSource::new();
        // Ahead of the clock, so that both copies get the same serial numbers.
        copy.register.issued.lock().last_serial = 1 << 60;
        copy.register.issued.lock().identity.clone_from(&tokens.register.issued.lock().identity);
        Arc::new(copy)
    };

    let first = copy();
    let second = copy();

    for _ in 0..100 {
        let here = first.next();
        let there = second.next();
        let serial = |token: &OwnerToken| token.written().expect("it is shared").serial;
        assert_eq!(serial(&here), serial(&there));
        assert_ne!(here.to_string(), there.to_string());

        // They have one channel until one of them has opened a connection.
        assert_eq!(first.read(&there.to_string()), None);
        assert_eq!(second.read(&here.to_string()), None);
    }
}

#[test]
fn dropped_token_can_still_be_parsed() {
    let tokens = Arc::new(TokenSource::new());
    let token = tokens.next();
    let copy = tokens.next();
    let text = token.to_string();

    drop(copy.clone());
    assert_eq!(tokens.read(&copy.to_string()), Some(copy));

    drop(token);
    assert_eq!(tokens.read(&text).map(|token| token.to_string()), Some(text));
    assert!(tokens.register.issued.lock().alive.is_empty());
}

#[cfg(feature = "redis")]
#[test]
fn manager_picks_a_new_name_only_while_no_token_is_in_use() {
    let tokens = Arc::new(TokenSource::new());
    let name = tokens.channel();
    let token = tokens.next();
    tokens.start_listening();
    assert_eq!(tokens.channel(), name, "its holder is notified under that name");

    assert!(tokens.end_listening(|| true));
    drop(tokens.next());
    assert_eq!(tokens.channel(), name, "another token is in use");

    drop(token);
    let token = tokens.next();
    assert_ne!(tokens.channel(), name);

    let name = tokens.channel();
    assert!(token.to_string().starts_with(&name));
    drop(tokens.next());
    tokens.start_listening();
    drop(token);
    assert_eq!(tokens.channel(), name, "it is listened to");

    tokens.start_listening();
    assert_ne!(tokens.channel(), name);
}
