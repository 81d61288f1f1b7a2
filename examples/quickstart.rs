//! One attribute, and two students who want the same room. Without the attribute, both get it.
//!
//! `cargo run --example quickstart` uses locks in memory; with `REDIS_URL` set, a Redis server.

use std::{collections::HashMap, env, time::Duration};

use cache_lock::{LockError, LockManager, cache_lock};
use tokio::{sync::Mutex, time::sleep};

/// It stands for your database.
type Rooms = Mutex<HashMap<u32, String>>;

#[cache_lock(prefix = "room", key = "{room}", timeout = "2s", expire = "10s")]
async fn reserve(rooms: &Rooms, room: u32, student: &str) -> Result<String, LockError> {
    if let Some(occupant) = rooms.lock().await.get(&room) {
        return Ok(format!("{student} is refused: {occupant} was first"));
    }

    sleep(Duration::from_millis(100)).await; // takes the payment
    rooms.lock().await.insert(room, student.to_owned());
    Ok(format!("{student} has room {room}"))
}

#[tokio::main]
async fn main() -> Result<(), LockError> {
    let locks = match env::var("REDIS_URL") {
        Ok(url) => LockManager::connect(&url).await?,
        Err(_) => {
            eprintln!(
                "REDIS_URL is not set, so the locks are in memory and exclude no other process"
            );
            LockManager::in_memory()
        }
    };
    locks.install()?;

    let rooms = Rooms::default();
    let (ann, bob) = tokio::join!(reserve(&rooms, 42, "Ann"), reserve(&rooms, 42, "Bob"));
    println!("{}\n{}", ann?, bob?);

    locks.shutdown().await;
    Ok(())
}
