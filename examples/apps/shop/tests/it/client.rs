//! Requests to the shop.

use std::time::Duration;

use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::servers::HANG;

pub(crate) fn order(id: &str, buyer: &str, quantity: i64) -> String {
    json!({ "id": id, "buyer": buyer, "quantity": quantity }).to_string()
}

pub(crate) fn first_order_of(buyer: usize) -> String {
    order(&buyer.to_string(), &buyer.to_string(), 1)
}

pub(crate) async fn send(address: &str, item: u32, body: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    let head = format!(
        "POST /items/{item}/orders HTTP/1.1\r\nhost: shop\r\ncontent-type: application/json"
    );
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.ok()?;
    Some(stream)
}

/// Returns `None` if the connection has failed.
pub(crate) async fn status(stream: Option<TcpStream>) -> Option<u16> {
    let mut start = [0; "HTTP/1.1 200".len()];
    stream?.read_exact(&mut start).await.ok()?;
    String::from_utf8_lossy(&start[9..]).parse().ok()
}

/// Sends a buyer's first order once, and returns the status.
pub(crate) fn buy(
    address: &str,
    item: u32,
    buyer: usize,
) -> impl Future<Output = Option<u16>> + use<> {
    let address = address.to_owned();
    async move { status(send(&address, item, &first_order_of(buyer)).await).await }
}

pub(crate) async fn buy_until_confirmed(address: &str, item: u32, buyer: usize) {
    assert_ne!(final_status(address, item, buyer).await, 409, "buyer {buyer} is refused");
}

/// Retries after 500 and 503, as the README advises.
pub(crate) async fn final_status(address: &str, item: u32, buyer: usize) -> u16 {
    let decided = async {
        loop {
            match buy(address, item, buyer).await {
                Some(status @ (200 | 201 | 409)) => return status,
                Some(500 | 503) => sleep(Duration::from_millis(20)).await,
                other => panic!("buyer {buyer} got {other:?}"),
            }
        }
    };
    timeout(HANG, decided).await.expect("the sale resumes")
}

/// Returns the status and the body.
pub(crate) async fn get(address: &str, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.expect("the shop listens");
    let request = format!("GET {path} HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("the shop reads");

    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("the shop responds");

    let (head, body) = response.split_once("\r\n\r\n").expect("the response is complete");
    (head[9..12].parse().expect("a status"), body.to_owned())
}
