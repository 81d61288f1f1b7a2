use super::*;

fn keys(texts: &[&str]) -> Vec<LockKey> {
    texts.iter().copied().map(LockKey::from).collect()
}

/// Returns the earlier nesting that a caller conflicts with.
fn conflict(order: &LockOrder, held: &[&str], wanted: &[&str]) -> Option<String> {
    let held = keys(held);
    let wanted = keys(wanted);
    let (conflicts, _) = order.record(&held, &wanted);
    conflicts.first().map(|(_, outer, inner)| format!("{inner} in {outer}"))
}

fn opposite(order: &LockOrder, outer: &str, inner: &str) -> Option<String> {
    conflict(order, &[outer], &[inner])
}

#[test]
fn opposite_orders_are_reported_once() {
    let order = LockOrder::new(false);
    assert_eq!(opposite(&order, "user:1", "cart:2"), None);
    assert_eq!(opposite(&order, "user:3", "cart:1"), None);
    assert_eq!(opposite(&order, "cart:9", "user:9").as_deref(), Some("cart:2 in user:1"));
    assert_eq!(opposite(&order, "cart:9", "user:9"), None);
    assert_eq!(opposite(&order, "user:1", "item:2"), None);
}

#[test]
fn locks_of_a_group_are_ordered_by_their_numbers() {
    let order = LockOrder::new(false);
    assert_eq!(conflict(&order, &[], &["item:10", "item:9"]), None);
    assert_eq!(opposite(&order, "account:1", "account:2"), None);
    assert_eq!(opposite(&order, "account:9", "account:10"), None);
    let found = opposite(&order, "account:2", "account:1");
    assert_eq!(found.as_deref(), Some("account:2 in account:1"));
}

#[test]
fn set_orders_its_prefixes_as_text() {
    let order = LockOrder::new(false);
    assert_eq!(conflict(&order, &[], &["cart:1", "user:1"]), None);
    assert_eq!(opposite(&order, "cart:2", "user:2"), None);
    assert_eq!(opposite(&order, "user:2", "cart:2").as_deref(), Some("user:1 in cart:1"));
}

#[test]
fn set_orders_keys_of_several_parts_as_text() {
    let order = LockOrder::new(false);
    let seat = |row: u32| LockKey::new("seat").part((row, 1));

    assert_eq!(conflict(&order, &[], &["seat:1:1", "seat:2:1"]), None);
    assert!(order.record(&[seat(10)], &[seat(9)]).0.is_empty());
    assert_eq!(order.record(&[seat(9)], &[seat(10)]).0.len(), 1);
}

#[test]
#[should_panic(expected = "lock `a:1` is acquired inside `b:1`, and `b:2` inside `a:2`")]
fn strict_order_panics() {
    let order = LockOrder::new(true);
    order.check(&keys(&["a:2"]), &keys(&["b:2"]));
    order.check(&keys(&["b:1"]), &keys(&["a:1"]));
}

#[test]
fn lock_around_both_makes_their_order_safe() {
    let order = LockOrder::new(true);
    assert_eq!(conflict(&order, &["shop", "a:1"], &["b:1"]), None);
    assert_eq!(conflict(&order, &["shop", "b:1"], &["a:1"]), None);
    assert_eq!(conflict(&order, &["shop"], &["a:1", "b:1"]), None);
    assert!(conflict(&order, &["a:1"], &["b:1"]).is_some(), "this caller lacks the lock");
}

/// A check that is quadratic in these 100,000 locks would hang.
#[cfg(feature = "heavy")]
#[test]
fn check_is_linear_in_the_number_of_locks() {
    let many = |prefix| (0..100_000).map(|id| LockKey::new(prefix).part(id)).collect::<Vec<_>>();
    let order = LockOrder::new(false);
    let mut inner = many("user");
    inner.sort();

    let (done, is_done) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        order.check(&[], &keys(&["item:1", "item:2"]));
        order.check(&many("item"), &keys(&["item:500a"]));
        order.check(&many("item"), &inner);
        done.send(())
    });

    is_done.recv_timeout(std::time::Duration::from_mins(1)).expect("it does not hang");
}

#[test]
fn memory_is_bounded() {
    let order = LockOrder::new(false);
    for user in 0..2 * MAX_PAIRS {
        assert_eq!(opposite(&order, &format!("user:{user}:day"), "job"), None);
    }

    let tables = order.tables.lock();
    assert_eq!((tables.groups.0.len(), tables.prefixes.0.len()), (MAX_PAIRS, 1));
}
