//! A load balancer in front of one mongos, whose `loadBalancerPort` requires the PROXY protocol.

use tokio::{
    io::{self, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Starts a balancer that ends with the test's runtime, and returns its URI.
pub(crate) async fn start(router_port: u16) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("the socket is bound");

    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, router_port));
        }
    });
    format!("mongodb://{address}/?loadBalanced=true")
}

async fn forward(mut client: TcpStream, router_port: u16) -> io::Result<()> {
    let mut router = TcpStream::connect(("127.0.0.1", router_port)).await?;

    let client_port = client.peer_addr()?.port();
    let header = format!("PROXY TCP4 127.0.0.1 127.0.0.1 {client_port} {router_port}\r\n");
    router.write_all(header.as_bytes()).await?;

    io::copy_bidirectional(&mut client, &mut router).await.map(drop)
}
