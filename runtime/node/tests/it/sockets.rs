//! WebSockets: messages, closing and access control.

use futures::{SinkExt, StreamExt};
use serde_json::json;
use shardloom::config::limits::Limits;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::live::{Subscriber, WAIT_TIMEOUT, call, deploy, start_live_cluster};
use crate::test_cluster::{ADMIN_TOKEN, TestCluster, long_timeouts};
use crate::wait::until;

pub(crate) struct Socket(WebSocketStream<TcpStream>);

impl Socket {
    /// Opens a socket to `talk` through the second node. Returns the HTTP status if the upgrade is rejected.
    async fn open(cluster: &TestCluster, key: &str, header: Option<(&str, &str)>) -> Result<Socket, u16> {
        Socket::connect(cluster, &format!("/v1/call/w/{key}?method=talk"), header).await
    }

    pub(crate) async fn connect(
        cluster: &TestCluster,
        path: &str,
        header: Option<(&str, &str)>,
    ) -> Result<Socket, u16> {
        let address = cluster.address(1);
        let request = ClientRequestBuilder::new(format!("ws://{address}{path}").parse().unwrap());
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

    pub(crate) async fn send_text(&mut self, text: &str) {
        self.0.send(Message::text(text)).await.unwrap();
    }

    /// Returns the next text message, or the close code.
    pub(crate) async fn next(&mut self) -> String {
        match self.next_message().await {
            Message::Text(text) => text.to_string(),
            Message::Close(frame) => frame.unwrap().code.to_string(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn next_message(&mut self) -> Message {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            match timeout_at(deadline, self.0.next()).await.expect("a message arrives").unwrap().unwrap() {
                Message::Ping(_) => {}
                message => return message,
            }
        }
    }

    /// Returns the code and the reason of the next message, which must be a close frame.
    pub(crate) async fn close_frame(&mut self) -> (u16, String) {
        let Message::Close(Some(frame)) = self.next_message().await else { panic!("the socket is open") };
        (frame.code.into(), frame.reason.to_string())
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
    deploy(&cluster.client(0), "w", json!({ "limits": { "event_bytes": 1_000 } })).await;
    talker.send_text(&"x".repeat(1_000)).await;
    assert_eq!(talker.next().await, "51");
    talker.send_text(&"x".repeat(1 << 20)).await;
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
    assert_eq!((eve.next().await, eve.close_frame().await), ("eve".into(), (1008, "banned eve".into())));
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

#[tokio::test(flavor = "multi_thread")]
async fn expired_token_and_bad_deploy_have_their_own_codes() {
    let (cluster, key, _) = start_live_cluster().await;
    let client = cluster.client(0);
    let counter = client.upload(&crate::guests::guest("counter")).await;
    for (change, code) in [(json!({ "callers": "token" }), 3000), (json!({ "component": counter }), 1011)] {
        deploy(&client, "w", json!({ "callers": "open" })).await;
        let mut socket = Socket::open(&cluster, &key, None).await.unwrap();
        socket.next().await;
        deploy(&client, "w", change).await;
        let (actual, reason) = socket.close_frame().await;
        assert!(actual == code && !reason.is_empty(), "{actual} {reason}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn frame_types_and_sizes_pass_both_ways() {
    let (cluster, key, _) = start_live_cluster().await;
    let open = async |method| {
        Socket::connect(&cluster, &format!("/v1/call/w/{key}?method={method}"), None).await.unwrap()
    };
    let messages = [
        Message::text(""),
        Message::binary(""),
        Message::binary("valid UTF-8"),
        Message::text("é".repeat(100_000)),
        Message::binary((0..4 << 20).map(|number: u32| (number % 251) as u8).collect::<Vec<_>>()),
    ];
    // `echo` returns a message as its reply, and `relay` as an event.
    for method in ["echo", "relay"] {
        let mut socket = open(method).await;
        for message in &messages {
            socket.0.send(message.clone()).await.unwrap();
            assert!(socket.next_message().await == *message, "{method}, {} bytes", message.len());
        }
    }
    let mut socket = Socket::open(&cluster, &key, Some(("x-topics", "none"))).await.unwrap();
    socket.next().await;
    socket.0.send(Message::binary("hello")).await.unwrap();
    assert_eq!(socket.next_message().await, Message::binary("1"), "a reply has the type of its request");
}

#[tokio::test(flavor = "multi_thread")]
async fn url_parameters_reach_the_handler() {
    let (cluster, key, _) = start_live_cluster().await;
    let (path, params) = (format!("/v1/call/w/{key}?name=a%26b&method=params&flag"), "name=a%26b&flag");
    let mut socket = Socket::connect(&cluster, &path, Some(("shardloom-params", "forged"))).await.unwrap();
    socket.send_text("again").await;
    assert_eq!([socket.next().await, socket.next().await], [params; 2]);
    Subscriber::open(&cluster, 2, &path, "").await.expect(&[&format!("state {params}")]).await;
    cluster.client(0).send("POST", &path, &[], b"").await.problem(400, "bad-request", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_wait_while_the_queue_is_full() {
    let limits = Limits { shard_queue_calls_max: 2, ..Limits::default() };
    let cluster = TestCluster::start_with(2, limits, long_timeouts()).await;
    deploy(&cluster.client(0), "w", json!({})).await;
    let mut sockets = Vec::new();
    for _ in 0..40 {
        sockets.push(Socket::open(&cluster, "a", Some(("x-topics", "none"))).await.unwrap());
    }
    for socket in &mut sockets {
        socket.next().await;
        socket.send_text("hello").await;
    }
    let mut counts = Vec::new();
    for socket in &mut sockets {
        counts.push(socket.next().await.parse::<u32>().unwrap());
    }
    counts.sort_unstable();
    assert_eq!(counts, Vec::from_iter(1..=40));
}

/// The replies on a connection that the node closes account for every message that ever runs.
#[tokio::test(flavor = "multi_thread")]
async fn no_message_runs_after_the_node_closes_its_socket() {
    let (cluster, key, shard) = start_live_cluster().await;
    let mut socket = Socket::open(&cluster, &key, Some(("x-topics", "none"))).await.unwrap();
    socket.next().await;
    let state = cluster.state(shard);
    let writes = state.writes();
    state.hold();
    for _ in 0..100 {
        socket.send_text("hello").await;
    }
    // The pong shows that the node has queued all of the messages.
    socket.0.send(Message::Ping("behind".into())).await.unwrap();
    assert_eq!(socket.next_message().await, Message::Pong("behind".into()));
    until("the first message has run", || state.writes() > writes).await;
    cluster.server(1).begin_shutdown();
    state.commit();
    let mut replies = 0;
    while socket.next().await != "1001" {
        replies += 1;
    }
    until("the socket is released", || cluster.server(1).subscriptions.sockets().is_empty()).await;
    assert_eq!(call(&cluster.client(0), &key, "get", "").await, replies.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn close_is_answered_after_all_earlier_messages() {
    let (cluster, key, shard) = start_live_cluster().await;
    let mut socket = Socket::open(&cluster, &key, Some(("x-topics", "none"))).await.unwrap();
    socket.next().await;
    cluster.state(shard).hold();
    for _ in 0..200 {
        socket.send_text("hello").await;
    }
    socket.0.close(None).await.unwrap();
    let early = timeout(std::time::Duration::from_secs(2), socket.0.next()).await;
    assert!(early.is_err(), "the node answered before any message had committed: {early:?}");
    cluster.state(shard).commit();
    for count in 1..=200 {
        assert_eq!(socket.next().await, count.to_string());
    }
    assert_eq!(socket.next_message().await, Message::Close(None));
}
