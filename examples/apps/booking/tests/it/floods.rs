//! Clients that are slow, and clients that are many.

use std::time::Duration;

use booking::server::raise_file_limit;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::service::{Service, problem};

async fn dial(service: &Service) -> TcpStream {
    TcpStream::connect(service.replica.address()).await.expect("it listens")
}

/// Reads until the service closes the connection.
async fn rest(stream: &mut TcpStream) -> String {
    let mut text = Vec::new();
    let all = tokio::time::timeout(Duration::from_mins(1), stream.read_to_end(&mut text)).await;
    // A connection that is reset is closed, too.
    let _ = all.expect("the service closes it");
    String::from_utf8_lossy(&text).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_body_times_out() {
    let service = Service::embedded(&["--body-seconds", "1"]).await;
    let mut stream = dial(&service).await;
    let head = "POST /login HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
                content-length: 100\r\nconnection: close\r\n\r\n{";
    stream.write_all(head.as_bytes()).await.expect("it reads");
    let response = rest(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 408 "), "{response}");
    assert!(response.contains("application/problem+json"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_body_times_out() {
    let service = Service::embedded(&["--body-seconds", "1"]).await;
    let mut stream = dial(&service).await;
    let head = "POST /login HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
                content-length: 10000\r\nconnection: close\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("it reads");
    let (mut reading, mut writing) = stream.into_split();
    let trickle = tokio::spawn(async move {
        while writing.write_all(b" ").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    let mut response = [0; 12];
    reading.read_exact(&mut response).await.expect("it responds before the body has ended");
    assert_eq!(&response, b"HTTP/1.1 408");
    trickle.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_or_endless_headers_close_the_connection() {
    let long_timeout = Service::embedded(&["--head-seconds", "600"]).await;
    let service = Service::embedded(&["--head-seconds", "1"]).await;
    // The argument sets the timeout: this connection has the long one, so it opens first and must
    // stay open to the end.
    let mut first = long_timeout.client().await;
    for begun in ["", "GET /healthz HTTP/1.1\r\nhost: x\r\n"] {
        let mut stream = dial(&service).await;
        stream.write_all(begun.as_bytes()).await.expect("it reads");
        let response = rest(&mut stream).await;
        assert!(!response.contains("200 OK"), "{response}");
    }
    let response = first.call(hyper::Method::GET, "/healthz", None, None).await;
    assert_eq!(response.expect("it is still open").status, 200);
    let mut stream = dial(&service).await;
    let long = format!("GET /healthz HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n", "a".repeat(40_000));
    // It may close before all of it is written.
    let _ = stream.write_all(long.as_bytes()).await;
    let response = rest(&mut stream).await;
    assert!(response.is_empty() || response.starts_with("HTTP/1.1 431"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_idle_connections_block_no_client() {
    let service = Service::embedded(&["--head-seconds", "600"]).await;
    // Use fewer connections if the machine's limit of open files is too low.
    let count = usize::try_from(raise_file_limit().saturating_sub(1000)).unwrap_or(usize::MAX);
    let count = count.min(10_000);
    let mut idle = Vec::with_capacity(count);
    while idle.len() < count {
        idle.push(dial(&service).await);
    }
    service.wait_for_metric("booking_connections", count as f64).await;
    assert_eq!(service.get("/slots", None).await.status, 200);
    drop(idle);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_never_reads_does_not_keep_its_connection() {
    let service = Service::embedded(&["--write-seconds", "1"]).await;
    let mut stream = dial(&service).await;
    let request = b"GET /docs HTTP/1.1\r\nhost: x\r\n\r\n".repeat(100);
    // Write until the service closes the connection, which stalls once the buffers of both sides
    // are full.
    let flood = async { while stream.write_all(&request).await.is_ok() {} };
    assert!(tokio::time::timeout(Duration::from_mins(1), flood).await.is_ok(), "it is closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_slowly_gets_everything() {
    let service = Service::embedded(&["--write-seconds", "1"]).await;
    let mut stream = dial(&service).await;
    let request = b"GET /docs HTTP/1.1\r\nhost: x\r\n\r\n".repeat(40);
    let last = b"GET /healthz HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let (mut reading, mut writing) = stream.split();
    let write = async {
        writing.write_all(&request).await.expect("it reads");
        writing.write_all(last).await.expect("it reads");
    };
    let read = async {
        let mut text = Vec::new();
        let mut piece = [0; 16 * 1024];
        loop {
            tokio::time::sleep(Duration::from_millis(20)).await;
            match reading.read(&mut piece).await.expect("it is not reset") {
                0 => return String::from_utf8_lossy(&text).into_owned(),
                count => text.extend_from_slice(&piece[..count]),
            }
        }
    };
    let ((), text) = tokio::join!(write, read);
    assert!(text.ends_with("{\"status\":\"alive\"}"), "all were served");
    assert_eq!(text.matches("HTTP/1.1 200 OK").count(), 41);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_service_still_reports_its_health() {
    let service = Service::embedded(&["--connections", "4", "--head-seconds", "600"]).await;
    let mut taken = Vec::new();
    for _ in 0..4 {
        let mut client = service.client().await;
        let response = client.call(hyper::Method::GET, "/slots", None, None).await;
        assert_eq!(response.expect("it has a place").status, 200);
        taken.push(client);
    }
    for path in ["/healthz", "/readyz", "/metrics"] {
        let response = service.get(path, None).await;
        assert_eq!(response.status, 200, "{path}");
        assert_eq!(response.header("connection"), Some("close"), "the reserve is not held");
    }
    let refused = service.get("/slots", None).await;
    assert_eq!(problem(&refused, 503)["type"], "/docs#unavailable");
    assert!(refused.header("retry-after").is_some());
    // Connections that have a place are served as before.
    let response = taken[3].call(hyper::Method::GET, "/slots", None, None).await;
    assert_eq!(response.expect("it has a place").status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_service_waits_for_no_body() {
    let service = Service::embedded(&["--connections", "1", "--body-seconds", "600"]).await;
    let _taken = service.client().await;
    let mut stream = dial(&service).await;
    let head = "GET /healthz HTTP/1.1\r\nhost: x\r\ncontent-length: 5\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("it reads");
    let response = rest(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_excessive_content_length_is_rejected_immediately() {
    let service = Service::embedded(&["--body-seconds", "600"]).await;
    let mut stream = dial(&service).await;
    let head = "POST /login HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
                content-length: 10000000000\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("it reads");
    let response = rest(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_has_one_host_at_most() {
    let service = Service::embedded(&[]).await;
    for (version, hosts, status) in [
        ("1.1", "", 200),
        ("1.1", "host: x\r\nhost: y\r\n", 400),
        ("1.1", "host: x\r\nHost: x\r\n", 400),
        ("1.0", "host: x\r\nhost: y\r\n", 400),
        ("1.0", "", 200),
        ("1.1", "host: x\r\n", 200),
    ] {
        let mut stream = dial(&service).await;
        let head = format!("GET /healthz HTTP/{version}\r\n{hosts}connection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).await.expect("it reads");
        let response = rest(&mut stream).await;
        assert_eq!(response.split(' ').nth(1), Some(&*status.to_string()), "{head}{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_connection_is_served_when_a_place_is_free() {
    let service = Service::embedded(&["--connections", "4", "--head-seconds", "1"]).await;
    let mut idle = Vec::new();
    for _ in 0..8 {
        idle.push(dial(&service).await);
    }
    // The idle connections time out.
    for _ in 0..6000 {
        let response = service.get("/slots", None).await;
        if response.status == 200 {
            return;
        }
        problem(&response, 503);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the idle ones keep their places");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_log_blocks_no_request() {
    for reads_later in [true, false] {
        let (reader, writer) = std::io::pipe().expect("there is a pipe");
        let reader = reads_later.then_some(reader);
        let service = Service::start(&[], "", "", writer.into()).await;
        let mut client = service.client().await;
        // More lines than a pipe holds.
        for _ in 0..1000 {
            let response = client.call(hyper::Method::GET, "/healthz", None, None);
            let response = tokio::time::timeout(Duration::from_mins(1), response).await;
            assert_eq!(
                response.expect("it is not held up").expect("the request succeeds").status,
                200
            );
        }
        drop(reader);
    }
}
