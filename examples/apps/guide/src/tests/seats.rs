//! The listings of `docs/guide/seats.md`.

use std::{collections::BTreeSet, time::Duration};

use cache_lock::{LockKey, LockManager, SingleFlight, cache_lock, single_flight::Recorded};
use mongodb::Database;
use mongodb::bson::{Bson, DateTime, Document, doc};

use crate::Error;

#[derive(serde::Deserialize)]
struct Seat {
    price: i64,
    user: Option<String>,
    held_until: Option<DateTime>,
    order: Option<String>,
}

impl Seat {
    fn is_free_for(&self, user: &str) -> bool {
        let has_expired = self.held_until.is_none_or(|end| end < DateTime::now());
        self.order.is_none() && (has_expired || self.user.as_deref() == Some(user))
    }
}

#[cache_lock(prefix = "seat", key = "{seat}", on_drop = "cancel", max_hold = "15s", bind = lock)]
pub(crate) async fn hold(db: &Database, seat: i32, user: &str) -> Result<bool, Error> {
    let seats = db.collection::<Seat>("seats");
    let seats = lock.fenced(&seats);

    let found = seats.find_for_update(doc! { "_id": seat }).await?;
    if !found.is_some_and(|found| found.is_free_for(user)) {
        return Ok(false);
    }

    let until = DateTime::now().saturating_add_duration(Duration::from_mins(10));
    let held = doc! { "$set": { "user": user, "held_until": until } };
    Ok(seats.update_one(doc! { "_id": seat }, held).await?)
}

#[derive(serde::Deserialize)]
struct Wallet {
    balance: i64,
}

fn seat_key(seat: &i32) -> LockKey {
    LockKey::new("seat").part(seat)
}

fn wallet_key(user: &str) -> LockKey {
    LockKey::new("wallet").part(user)
}

/// Returns false if a seat is taken, the balance is too low, or the ID is another order's.
#[cache_lock(
    keys = ids.iter().map(seat_key).chain([wallet_key(&user)]),
    timeout = "5s", max_hold = "15s", bind = locks
)]
pub(crate) async fn pay(
    db: Database,
    user: String,
    ids: BTreeSet<i32>,
    order: String,
) -> Result<bool, Error> {
    let lock_of = |key| locks.guard(key).expect("it is in `keys`");
    let wallet_lock = lock_of(wallet_key(&user));
    let wallets = db.collection::<Wallet>("wallets");
    let wallets = wallet_lock.fenced(&wallets);
    let seats = db.collection::<Seat>("seats");
    let orders = db.collection::<Document>("orders");
    let order = format!("{user}/{order}");
    let listed = Bson::from_iter(&ids);

    wallet_lock
        .transaction(&db, async |session| {
            let wallet = wallets.session(session).find_for_update(doc! { "_id": &user }).await?;
            let earlier = orders.find_one(doc! { "_id": &order }).session(&mut *session).await?;
            if let Some(earlier) = earlier {
                return Ok(earlier.get("seats") == Some(&listed));
            }

            let mut total = 0;
            for id in &ids {
                let seats = lock_of(seat_key(id)).fenced(&seats);
                match seats.session(session).find_for_update(doc! { "_id": id }).await? {
                    Some(seat) if seat.is_free_for(&user) => total += seat.price,
                    _ => return Ok(false),
                }
            }
            if ids.is_empty() || wallet.is_none_or(|wallet| wallet.balance < total) {
                return Ok(false);
            }

            // All checks have passed. An earlier `Ok` would have committed the writes before it.
            let sold = doc! { "$set": { "user": &user, "order": &order } };
            for id in &ids {
                let seats = lock_of(seat_key(id)).fenced(&seats);
                seats.session(session).update_one(doc! { "_id": id }, sold.clone()).await?;
            }

            let paid = doc! { "$inc": { "balance": -total } };
            wallets.session(session).update_one(doc! { "_id": &user }, paid).await?;
            orders
                .insert_one(doc! { "_id": &order, "seats": &listed, "total": total })
                .session(session)
                .await?;
            Ok(true)
        })
        .await
}

const PRICE: SingleFlight<Recorded> =
    SingleFlight::new().record(Duration::from_mins(1)).repeatable();

pub(crate) async fn price(
    locks: &LockManager,
    db: &Database,
    seat: i32,
) -> Result<Option<i64>, Error> {
    let read = async || {
        let found = db.collection::<Seat>("seats").find_one(doc! { "_id": seat }).await?;
        Ok::<_, Error>(found.map(|seat| seat.price))
    };

    let key = LockKey::new("price").part(seat);
    locks.single_flight(key, &PRICE, read).await.map_err(|error| error.into_inner())
}

#[cache_lock(prefix = "seat", key = "{seat}", max_hold = "15s", bind = lock)]
pub(crate) async fn set_price(
    locks: LockManager,
    db: Database,
    seat: i32,
    price: i64,
) -> Result<bool, Error> {
    let seats = db.collection::<Seat>("seats");
    let change = doc! { "$set": { "price": price } };
    let exists = lock.fenced(&seats).update_one(doc! { "_id": seat }, change).await?;

    locks.invalidate(LockKey::new("price").part(seat), &PRICE).await?;
    Ok(exists)
}

/// Each process calls this once a minute.
#[cache_lock(prefix = "report", key = "", skip_if_locked, hold_at_least = "55s", max_hold = "5m")]
pub(crate) async fn report(db: &Database) -> Result<Option<u64>, Error> {
    Ok(Some(db.collection::<Document>("orders").count_documents(doc! {}).await?))
}
