//! The listings of `docs/kinds.md`.

use std::{cell::RefCell, time::Duration};

use cache_lock::{LockError, LockManager, cache_lock};
use futures_util::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::TestStore,
};

simulated! {
    [memory, redis]:
        readers_share_and_a_writer_does_not,
        eight_charges_run_at_once,
        bundle_adds_its_items_under_its_own_lock,
        bookings_are_served_in_the_order_of_their_arrival;
}

#[cache_lock(prefix = "menu", key = "{shop}", read)]
async fn show_menu(shop: u32) -> Result<String, LockError> {
    Ok(load_menu(shop).await)
}

#[cache_lock(prefix = "menu", key = "{shop}")]
async fn edit_menu(shop: u32, menu: &str) -> Result<(), LockError> {
    store_menu(shop, menu).await;
    Ok(())
}

#[cache_lock(prefix = "gateway", key = "", permits = 8)]
async fn charge(cents: u64) -> Result<(), LockError> {
    call_gateway(cents).await;
    Ok(())
}

#[cache_lock(prefix = "cart", key = "{user}")]
async fn add_bundle(user: u32) -> Result<(), LockError> {
    add_item(user, "phone").await?;
    add_item(user, "case").await
}

#[cache_lock(prefix = "cart", key = "{user}", reentrant)]
async fn add_item(user: u32, item: &str) -> Result<(), LockError> {
    store_item(user, item).await;
    Ok(())
}

#[cache_lock(prefix = "show", key = "{show}", timeout = "20s", fair)]
async fn book(show: u32, user: u32) -> Result<(), LockError> {
    assign_seat(show, user).await;
    Ok(())
}

const WORK: Duration = ms(200);

thread_local! {
    static DONE: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

async fn work(what: impl ToString) {
    sleep(WORK).await;
    DONE.with_borrow_mut(|done| done.push(what.to_string()));
}

async fn load_menu(_shop: u32) -> String {
    work("read").await;
    String::new()
}

async fn store_menu(_shop: u32, menu: &str) {
    work(menu).await;
}

async fn call_gateway(cents: u64) {
    work(cents).await;
}

async fn store_item(_user: u32, item: &str) {
    work(item).await;
}

async fn assign_seat(_show: u32, user: u32) {
    work(user).await;
}

/// How many bodies of these calls have run one after another.
async fn turns<T>(locks: &LockManager, calls: impl Future<Output = Result<T, LockError>>) -> u128 {
    let started = Instant::now();
    locks.scope(calls).await.expect("each call gets its turn");
    started.elapsed().as_millis() / WORK.as_millis()
}

async fn readers_share_and_a_writer_does_not(store: TestStore) {
    let locks = store.manager().await;
    assert_eq!(turns(&locks, try_join_all([1, 1, 1].map(show_menu))).await, 1);

    let both = async { tokio::try_join!(biased; show_menu(1), edit_menu(1, "soup")) };
    assert_eq!(turns(&locks, both).await, 2);
}

async fn eight_charges_run_at_once(store: TestStore) {
    let locks = store.manager().await;
    assert_eq!(turns(&locks, try_join_all((0..8).map(charge))).await, 1);
    assert_eq!(turns(&locks, try_join_all((0..9).map(charge))).await, 2);
}

async fn bundle_adds_its_items_under_its_own_lock(store: TestStore) {
    let locks = store.manager().await;
    let both = async { tokio::try_join!(biased; add_bundle(1), add_item(1, "cable")) };

    assert_eq!(turns(&locks, both).await, 3);
    assert_eq!(DONE.take(), ["phone", "case", "cable"]);
}

/// Without `fair`, the quiet process would have the second or third turn.
async fn bookings_are_served_in_the_order_of_their_arrival(store: TestStore) {
    let (busy, quiet) = (store.manager().await, store.manager().await);

    let booking = async |user: u32| {
        sleep(ms(20) * user).await;
        let locks = if user == 4 { &quiet } else { &busy };
        locks.scope(book(1, user)).await.expect("it gets its turn");
    };
    join_all((0..6).map(booking)).await;
    assert_eq!(DONE.take(), ["0", "1", "2", "3", "4", "5"]);
}
