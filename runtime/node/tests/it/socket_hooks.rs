//! WebSockets with hooks.

use serde_json::json;
use shardloom::config::limits::Limits;
use tokio_tungstenite::tungstenite::Message;

use crate::live::{Subscriber, call, deploy};
use crate::room::{deploy_room, edit_count, start_room_cluster};
use crate::sockets::Socket;
use crate::test_cluster::TestCluster;
use crate::wait::until_async;

async fn open(cluster: &TestCluster, key: &str, name: &str) -> Socket {
    Socket::connect(cluster, &format!("/v1/call/w/{key}?{name}"), None).await.unwrap()
}

/// Opens a socket and reads up to its own `joined` frame. Also returns the count in its first message.
async fn join(cluster: &TestCluster, key: &str, name: &str) -> (Socket, u32) {
    let mut socket = open(cluster, key, name).await;
    let count = socket.next().await.strip_prefix("count ").unwrap().parse().unwrap();
    assert_eq!(socket.next().await, format!("joined {name}"));
    (socket, count)
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_continue_exactly_after_the_first_message() {
    const ADDS: u32 = 300;
    let (cluster, key, shard) = start_room_cluster(Limits::default()).await;
    let (mut writer, _) = join(&cluster, &key, "writer").await;
    let mut sockets = Vec::new();
    for number in 1..=ADDS {
        writer.send_text(&format!("add m{number}")).await;
        if number % 30 == 0 {
            sockets.push(join(&cluster, &key, "reader").await);
        }
        match number {
            100 => cluster.hand_over(shard, 2).await,
            200 => drop(deploy_room(&cluster.client(0), json!({ "config": { "a": "b" } })).await),
            _ => {}
        }
    }
    for (mut socket, mut count) in sockets.into_iter().chain([(writer, 0)]) {
        while count < ADDS {
            let frame = socket.next().await;
            if frame != "joined reader" {
                count += 1;
                assert_eq!(frame, format!("{count} m{count}"));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_hook_closes_its_socket_and_sends_nothing() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    let (mut witness, _) = join(&cluster, &key, "witness").await;
    assert_eq!(open(&cluster, &key, "reject").await.close_frame().await, (1008, "the room is full".into()));
    assert_eq!(open(&cluster, &key, "trap").await.next().await, "1011");
    for (method, code) in [("fail", "1008"), ("trap", "1011")] {
        let (mut socket, _) = join(&cluster, &key, "ada").await;
        socket.send_text(method).await;
        socket.send_text("add late").await;
        assert_eq!(socket.next().await, code);
        assert_eq!([witness.next().await, witness.next().await], ["joined ada", "left ada"]);
    }
    let notes = call(&cluster.client(0), &key, "get", "notes").await;
    assert_eq!(notes, "joined witness;joined ada;left ada;joined ada;left ada;");
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_addresses_lists_and_closes_sockets() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    let client = cluster.client(2);
    let mut subscriber = Subscriber::open(&cluster, 2, &format!("/v1/call/w/{key}?method=watch"), "").await;
    let ((mut ada, _), (mut bob, _)) = (join(&cluster, &key, "ada").await, join(&cluster, &key, "bob").await);
    call(&client, &key, "whisper", "bob").await;
    assert_eq!(bob.next_message().await, Message::binary(&b"psst"[..]));
    bob.send_text("list").await;
    assert_eq!(bob.next().await, "[ada bob]");
    bob.send_text("kick bob").await;
    bob.send_text("add late").await;
    assert_eq!(bob.close_frame().await, (4000, "kicked".into()));
    assert_eq!(call(&client, &key, "list", "").await, "[ada]");
    drop(bob);
    assert_eq!([ada.next().await, ada.next().await], ["joined bob", "left bob"]);
    subscriber.expect(&["state ", "noted joined ada", "noted joined bob", "noted left bob"]).await;
    // An edit replaces the state, as a restore does, and must leave no stale socket in the list.
    edit_count(&client, &key, 7).await;
    assert_eq!(ada.next().await, "1012");
    // The close hook may commit before the subscriber's new state is read, and then sends it no event.
    subscriber.expect(&["state "]).await;
    let has_left = async || call(&client, &key, "get", "notes").await.ends_with("left bob;left ada;");
    until_async("the close hook has run", has_left).await;
    assert_eq!(call(&client, &key, "list", "").await, "[]");
}

#[tokio::test(flavor = "multi_thread")]
async fn version_without_hooks_closes_the_socket() {
    let (cluster, key, _) = start_room_cluster(Limits::default()).await;
    let mut socket = Socket::connect(&cluster, &format!("/v1/call/w/{key}?method=view"), None).await.unwrap();
    assert_eq!([socket.next().await, socket.next().await], ["count 0", "joined "]);
    deploy(&cluster.client(0), "w", json!({})).await;
    assert_eq!(socket.next().await, "1011");
}
