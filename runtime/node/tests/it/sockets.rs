//! WebSockets: messages, closing and access control.

use futures::{SinkExt, StreamExt};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::live::{Subscriber, WAIT_TIMEOUT, call, deploy, start_live_cluster};
use crate::test_cluster::{ADMIN_TOKEN, TestCluster};

struct Socket(WebSocketStream<TcpStream>);

impl Socket {
    /// Opens a socket to `talk` through the second node. Returns the HTTP status if the upgrade is rejected.
    async fn open(cluster: &TestCluster, key: &str, header: Option<(&str, &str)>) -> Result<Socket, u16> {
        let address = cluster.address(1);
        let request =
            ClientRequestBuilder::new(format!("ws://{address}/v1/call/w/{key}?method=talk").parse().unwrap());
        let request =
            header.into_iter().fold(request, |request, (name, value)| request.with_header(name, value));
        match client_async(request, TcpStream::connect(address).await.unwrap()).await {
            Ok((socket, _)) => Ok(Socket(socket)),
            Err(Error::Http(response)) => Err(response.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }

    /// Opens a socket and sends `join`. Also returns the identity that the guest replies with.
    async fn open_and_join(cluster: &TestCluster, key: &str) -> (Socket, String) {
        let mut socket = Socket::open(cluster, key, Some(("x-topics", "none"))).await.unwrap();
        socket.next().await;
        socket.send_text("join").await;
        let from = socket.next().await;
        (socket, from)
    }

    async fn send_text(&mut self, text: &str) {
        self.0.send(Message::text(text)).await.unwrap();
    }

    /// Returns the next text message, or the close code.
    async fn next(&mut self) -> String {
        loop {
            match timeout(WAIT_TIMEOUT, self.0.next()).await.expect("a message arrives").unwrap().unwrap() {
                Message::Text(text) => return text.to_string(),
                Message::Close(frame) => return frame.unwrap().code.to_string(),
                _ => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_stay_ordered_during_handover() {
    let (cluster, key, shard) = start_live_cluster().await;
    let mut talker = Socket::open(&cluster, &key, Some(("x-topics", "none"))).await.unwrap();
    let mut listener = Socket::open(&cluster, &key, None).await.unwrap();
    for number in 1..=50 {
        talker.send_text(&format!("m{number}")).await;
    }
    assert_eq!([talker.next().await, listener.next().await], ["0", "0"]);
    for number in 1..=50 {
        assert_eq!(
            [talker.next().await, listener.next().await],
            [number.to_string(), format!("{number} m{number}")]
        );
        if number == 10 {
            cluster.hand_over(shard, 2).await;
        }
    }
    talker.send_text(&"x".repeat(50 << 10)).await;
    assert!(
        talker.next().await.contains(r#""code":"failed""#),
        "its event is too large, and the socket stays"
    );
    talker.send_text(&"x".repeat(65 << 10)).await;
    assert_eq!(talker.next().await, "1009");
}

#[tokio::test(flavor = "multi_thread")]
async fn close_is_reported_exactly_once() {
    let (cluster, key, _) = start_live_cluster().await;
    deploy(&cluster.client(0), "w", json!({ "host_only": ["left"] })).await;
    let mut subscriber = Subscriber::connect(&cluster, 2, &key, "x-topics: left\r\n").await;
    let ((mut graceful, first), (abrupt, second)) =
        (Socket::open_and_join(&cluster, &key).await, Socket::open_and_join(&cluster, &key).await);
    drop(Socket::open(&cluster, &key, None).await);
    graceful.0.close(None).await.unwrap();
    subscriber.expect(&["state 0", &format!("left {first}")]).await;
    drop(abrupt);
    subscriber.expect(&[&format!("left {second}")]).await;
    let notes = call(&cluster.client(0), &key, "notes", "").await;
    assert_eq!(notes, format!("joined {first}\njoined {second}\nleft {first}\nleft {second}\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_reset_or_end_closes_socket() {
    let (cluster, key, _) = start_live_cluster().await;
    let client = cluster.client(0);
    let open = async |header| {
        let mut socket = Socket::open(&cluster, &key, header).await.unwrap();
        socket.next().await;
        socket
    };
    let mut eve = open(Some(("x-user", "eve"))).await;
    call(&client, &key, "ban", "eve").await;
    assert_eq!([eve.next().await, eve.next().await], ["eve", "1008"]);
    let mut socket = open(None).await;
    client.admin("POST", "/v1/workloads/w/erase", json!({ "key": key }).to_string().as_bytes()).await;
    assert_eq!(socket.next().await, "1012");
    let mut socket = open(None).await;
    client.admin("DELETE", "/v1/workloads/w", b"").await;
    assert_eq!(socket.next().await, "1001");
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_origin_and_subprotocol_token() {
    let (cluster, key, _) = start_live_cluster().await;
    let status = async |name, value: &str| Socket::open(&cluster, &key, Some((name, value))).await.err();
    assert_eq!(status("origin", &format!("http://{}", cluster.address(1))).await, None);
    assert_eq!(
        [status("origin", "https://other.example").await, status("origin", "null").await],
        [Some(403); 2]
    );
    deploy(&cluster.client(0), "w", json!({ "callers": "token" })).await;
    let offer = |token| format!("shardloom, shardloom.bearer.{token}");
    assert_eq!(status("sec-websocket-protocol", &offer("wrong")).await, Some(401));
    let mut socket =
        Socket::open(&cluster, &key, Some(("sec-websocket-protocol", &offer(ADMIN_TOKEN)))).await.unwrap();
    socket.send_text("hello").await;
    assert!(socket.next().await == "0" && socket.next().await.starts_with('1'));
}

#[tokio::test(flavor = "multi_thread")]
async fn long_replies_and_read_only_methods() {
    let (cluster, key, _) = start_live_cluster().await;
    let (client, user) = (cluster.client(0), "ä".repeat(20_000));
    call(&client, &key, "ban", &user).await;
    deploy(&client, "w", json!({ "read_only": ["talk"] })).await;
    let mut socket = Socket::open(&cluster, &key, None).await.unwrap();
    socket.next().await;
    socket.send_text("hello").await;
    assert!(socket.next().await.contains("--read-only talk"));
    deploy(&client, "w", json!({})).await;
    socket.send_text("notes").await;
    assert_eq!(socket.next().await, format!("banned {user}\n"));
}
