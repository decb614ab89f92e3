//! Node shutdown, as seen by clients with open connections.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::test_cluster::TestCluster;

/// Longer than any wait during a node's shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn open_connections_are_served_during_shutdown() {
    let cluster = TestCluster::start(1).await;
    let (server, address) = (cluster.server(0), cluster.address(0));
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(TcpStream::connect(address).await.unwrap())).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { drop(connection.await) });
    let healthz = || Request::get("/healthz").header(header::HOST, "x").body(Empty::<Bytes>::new()).unwrap();
    let reply = sender.send_request(healthz()).await.unwrap();
    assert!(reply.status() == 200 && !reply.headers().contains_key(header::CONNECTION));
    drop(reply);
    let mut unused_connection = TcpStream::connect(address).await.unwrap();

    let requests = async {
        while TcpStream::connect(address).await.is_ok() {}
        sender.ready().await.unwrap();
        let last = sender.send_request(healthz()).await.unwrap();
        assert_eq!(
            (last.status().as_u16(), &last.headers()[header::CONNECTION]),
            (200, &"close".parse().unwrap())
        );
        unused_connection.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut response = String::new();
        unused_connection.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    };
    tokio::join!(server.shut_down(SHUTDOWN_TIMEOUT), requests);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_block_shutdown() {
    let cluster = TestCluster::start(1).await;
    let mut idle = TcpStream::connect(cluster.address(0)).await.unwrap();
    idle.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    idle.read_u8().await.unwrap();
    let _silent = TcpStream::connect(cluster.address(0)).await.unwrap();
    let result =
        tokio::time::timeout(SHUTDOWN_TIMEOUT, cluster.server(0).shut_down(SHUTDOWN_TIMEOUT * 2)).await;
    assert!(result.is_ok(), "shutdown must not wait for idle connections");
}
