//! WebSockets: their messages, their ends, and who may open one.

use futures::{SinkExt, StreamExt};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::live::{Follower, WAIT_MAX, call, deploy, room};
use crate::world::{ADMIN_TOKEN, World};

struct Socket(WebSocketStream<TcpStream>);

impl Socket {
    /// A socket to `talk` through the second node, or the status of its refusal.
    async fn open(world: &World, key: &str, header: Option<(&str, &str)>) -> Result<Socket, u16> {
        let address = world.address(1);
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

    /// One that has joined, and who it is.
    async fn joined(world: &World, key: &str) -> (Socket, String) {
        let mut socket = Socket::open(world, key, Some(("x-topics", "none"))).await.unwrap();
        socket.next().await;
        socket.say("join").await;
        let from = socket.next().await;
        (socket, from)
    }

    async fn say(&mut self, text: &str) {
        self.0.send(Message::text(text)).await.unwrap();
    }

    /// The next text, or the code of the end.
    async fn next(&mut self) -> String {
        loop {
            match timeout(WAIT_MAX, self.0.next()).await.expect("a message comes").unwrap().unwrap() {
                Message::Text(text) => return text.to_string(),
                Message::Close(frame) => return frame.unwrap().code.to_string(),
                _ => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_calls_in_their_order_also_while_the_shard_moves() {
    let (world, key, shard) = room().await;
    let mut talker = Socket::open(&world, &key, Some(("x-topics", "none"))).await.unwrap();
    let mut listener = Socket::open(&world, &key, None).await.unwrap();
    for number in 1..=50 {
        talker.say(&format!("m{number}")).await;
    }
    assert_eq!([talker.next().await, listener.next().await], ["0", "0"]);
    for number in 1..=50 {
        assert_eq!(
            [talker.next().await, listener.next().await],
            [number.to_string(), format!("{number} m{number}")]
        );
        if number == 10 {
            world.hand_over(shard, 2).await;
        }
    }
    talker.say(&"x".repeat(50 << 10)).await;
    assert!(
        talker.next().await.contains(r#""code":"failed""#),
        "its event is too large, and the socket stays"
    );
    talker.say(&"x".repeat(65 << 10)).await;
    assert_eq!(talker.next().await, "1009");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_is_told_once_whether_the_client_says_goodbye_or_not() {
    let (world, key, _) = room().await;
    deploy(&world.client(0), "w", json!({ "host_only": ["left"] })).await;
    let mut follower = Follower::of(&world, 2, &key, "x-topics: left\r\n").await;
    let ((mut polite, first), (rude, second)) =
        (Socket::joined(&world, &key).await, Socket::joined(&world, &key).await);
    drop(Socket::open(&world, &key, None).await);
    polite.0.close(None).await.unwrap();
    follower.expect(&["state 0", &format!("left {first}")]).await;
    drop(rude);
    follower.expect(&[&format!("left {second}")]).await;
    let notes = call(&world.client(0), &key, "notes", "").await;
    assert_eq!(notes, format!("joined {first}\njoined {second}\nleft {first}\nleft {second}\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_socket_ends_where_a_feed_would_get_the_state_or_end() {
    let (world, key, _) = room().await;
    let client = world.client(0);
    let open = async |header| {
        let mut socket = Socket::open(&world, &key, header).await.unwrap();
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
async fn pages_of_other_origins_open_none_and_a_token_comes_as_a_subprotocol() {
    let (world, key, _) = room().await;
    let status = async |name, value: &str| Socket::open(&world, &key, Some((name, value))).await.err();
    assert_eq!(status("origin", &format!("http://{}", world.address(1))).await, None);
    assert_eq!(
        [status("origin", "https://other.example").await, status("origin", "null").await],
        [Some(403); 2]
    );
    deploy(&world.client(0), "w", json!({ "callers": "token" })).await;
    let offer = |token| format!("shardloom, shardloom.bearer.{token}");
    assert_eq!(status("sec-websocket-protocol", &offer("wrong")).await, Some(401));
    let mut socket =
        Socket::open(&world, &key, Some(("sec-websocket-protocol", &offer(ADMIN_TOKEN)))).await.unwrap();
    socket.say("hello").await;
    assert!(socket.next().await == "0" && socket.next().await.starts_with('1'));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_reply_comes_whole_and_a_read_only_method_writes_nothing() {
    let (world, key, _) = room().await;
    let (client, user) = (world.client(0), "ä".repeat(20_000));
    call(&client, &key, "ban", &user).await;
    deploy(&client, "w", json!({ "read_only": ["talk"] })).await;
    let mut socket = Socket::open(&world, &key, None).await.unwrap();
    socket.next().await;
    socket.say("hello").await;
    assert!(socket.next().await.contains("--read-only talk"));
    deploy(&client, "w", json!({})).await;
    socket.say("notes").await;
    assert_eq!(socket.next().await, format!("banned {user}\n"));
}
