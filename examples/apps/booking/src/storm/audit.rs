use std::collections::HashMap;
use std::net::SocketAddr;

use hyper::Method;

use crate::client::{Client, ClientError};
use crate::domain::UserId;
use crate::repository::{MongoRepository, Repository, Result, SlotQuery};

/// The owners of each booked slot.
pub(super) type Owners = HashMap<String, Vec<UserId>>;

/// Reads the owners from the database.
pub(super) async fn by_database(repository: &MongoRepository) -> Result<Owners> {
    let all = repository.slots(&SlotQuery { limit: 10_000, ..SlotQuery::default() }).await?;
    let booked = all.into_iter().filter_map(|slot| {
        let booking = slot.booking?;
        Some((slot.id.to_string(), vec![booking.user]))
    });
    Ok(booked.collect())
}

/// Reads the owners by querying the API as each client, for a service that keeps its data in
/// memory.
pub(super) async fn by_api(
    address: SocketAddr,
    users: &[(UserId, String)],
) -> std::result::Result<Owners, ClientError> {
    let mut client = Client::connect(address).await?;
    let mut owners = Owners::new();
    for (user, token) in users {
        let mine = client.call(Method::GET, "/me/bookings", Some(token), None).await?.json();
        for slot in mine["slots"].as_array().into_iter().flatten() {
            if let Some(id) = slot["id"].as_str() {
                owners.entry(id.to_owned()).or_default().push(*user);
            }
        }
    }
    Ok(owners)
}
