//! Feeds over server-sent events.

use futures::FutureExt;
use serde_json::json;
use shardloom::config::limits::Limits;
use shardloom_objects::feed::CALLS_RETAINED;
use shardloom_sharding::key::shard_of_str;

use crate::client::key_owned_by;
use crate::live::{Subscriber, call, deploy, query, start_live_cluster};
use crate::test_cluster::{Link, SHARDS, TestCluster, long_timeouts};
use crate::wait::until;

#[tokio::test(flavor = "multi_thread")]
async fn subscriber_gets_state_then_topic_events() {
    let (cluster, key, shard) = start_live_cluster().await;
    let client = cluster.client(2);
    call(&client, &key, "publish", "said to nobody").await;
    assert_eq!(cluster.state(shard).writes(), 0, "no events are retained without a subscriber");
    call(&client, &key, "add", "").await;
    let mut all_topics_subscriber = Subscriber::connect(&cluster, 0, &key, "").await;
    let mut some = Subscriber::connect(&cluster, 1, &key, "x-topics: said, soon\r\n").await;
    assert!(
        all_topics_subscriber.head.contains("content-type: text/event-stream")
            && !all_topics_subscriber.head.contains("shardloom-feed")
    );
    assert_eq!(client.call("w", &key, "fail", b"").await.status, 409);
    call(&client, &key, "add", "").await;
    call(&client, &key, "hint", "soon a\nother b").await;
    call(&client, &key, "publish", "said c\rid: 1\nsaid d").await;
    all_topics_subscriber
        .expect(&["state 1", "added 2", "soon a", "other b", "said c id: 1", "said d"])
        .await;
    some.expect(&["state 1", "soon a", "said c id: 1", "said d"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribing_requires_feed_header() {
    let (cluster, key, _) = start_live_cluster().await;
    let path = format!("/v1/call/w/{key}?method=get");
    let rejection = cluster.client(1).send("GET", &path, &[("accept", "text/event-stream")], b"").await;
    assert!(
        rejection.problem(400, "bad-request", "no")["detail"].as_str().unwrap().contains("shardloom-feed")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_resumes_or_resends_state() {
    let (cluster, key, _) = start_live_cluster().await;
    let (client, mut first) = (cluster.client(0), Subscriber::connect(&cluster, 1, &key, "").await);
    call(&client, &key, "publish", "said a\nsaid b").await;
    first.expect(&["state 0", "said a"]).await;
    let cursor = format!("last-event-id: {}\r\n", first.id);
    call(&client, &key, "add", "").await;
    Subscriber::connect(&cluster, 2, &key, &cursor).await.expect(&["said b", "added 1"]).await;
    Subscriber::connect(&cluster, 2, &key, &format!("{cursor}x-topics: added\r\n"))
        .await
        .expect(&["state 1"])
        .await;
    for _ in 0..CALLS_RETAINED {
        call(&client, &key, "add", "").await;
    }
    let mut late = Subscriber::connect(&cluster, 2, &key, &cursor).await;
    late.expect(&["said b"]).await;
    for count in 1..=CALLS_RETAINED + 1 {
        late.expect(&[&format!("added {count}")]).await;
    }
    for cursor in ["last-event-id: 65.0-00000000-00000000\r\n", "last-event-id: nonsense\r\n"] {
        Subscriber::connect(&cluster, 2, &key, cursor).await.expect(&["state 65"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_survives_lost_notification_and_handover() {
    let (cluster, key, shard) = start_live_cluster().await;
    let (client, mut subscriber) = (cluster.client(0), Subscriber::connect(&cluster, 1, &key, "").await);
    call(&client, &key, "add", "").await;
    subscriber.expect(&["state 0", "added 1"]).await;
    cluster.set_link(1, Link::Cut);
    call(&client, &key, "add", "").await;
    subscriber.expect(&["added 2"]).await;
    cluster.set_link(1, Link::Up);
    cluster.hand_over(shard, 2).await;
    call(&client, &key, "add", "").await;
    subscriber.expect(&["added 3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_wait_for_commit() {
    let (cluster, key, shard) = start_live_cluster().await;
    let (client, state) = (cluster.client(0), cluster.state(shard));
    let mut subscriber = Subscriber::connect(&cluster, 0, &key, "").await;
    subscriber.expect(&["state 0"]).await;
    let (writes, other_key) = (state.writes(), key_owned_by(&cluster, 1));
    let send_ephemeral = async {
        until("the call has written", || state.writes() > writes).await;
        call(&client, &key, "hint", "soon 1").await
    };
    let mut other_subscriber = Subscriber::connect(&cluster, 0, &other_key, "").await;
    state.hold();
    tokio::join!(call(&client, &key, "add", ""), send_ephemeral, async {
        until("both calls wait", || cluster.in_flight(0) == 2).await;
        // A later notification from another shard arrives, so the first one would have arrived by now.
        call(&client, &other_key, "add", "").await;
        other_subscriber.expect(&["state 0", "added 1"]).await;
        assert!(subscriber.line().now_or_never().is_none());
        state.commit();
    });
    subscriber.expect(&["added 1", "soon 1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recheck_drops_only_rejected_subscriber() {
    let (cluster, key, _) = start_live_cluster().await;
    let mut eve = Subscriber::connect(&cluster, 1, &key, "x-user: eve\r\n").await;
    let mut ada = Subscriber::connect(&cluster, 1, &key, "x-user: ada\r\n").await;
    call(&cluster.client(0), &key, "ban", "eve").await;
    call(&cluster.client(0), &key, "add", "").await;
    eve.expect(&["state 0", "banned eve", "end"]).await;
    ada.expect(&["state 0", "banned eve", "added 1"]).await;
    assert!(Subscriber::connect(&cluster, 1, &key, "x-user: eve\r\n").await.head.contains(" 409 "));
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_changes_reach_subscribers() {
    let (cluster, key, _) = start_live_cluster().await;
    let (client, mut subscriber) = (cluster.client(2), Subscriber::connect(&cluster, 1, &key, "").await);
    let admin = async |path: &str, body: serde_json::Value| {
        let reply =
            client.admin("POST", &format!("/v1/workloads/w/{path}"), body.to_string().as_bytes()).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    deploy(&client, "w", json!({ "config": { "a": "b" } })).await;
    call(&client, &key, "add", "").await;
    subscriber.expect(&["state 0", "added 1"]).await;
    admin("rows", json!({ "key": key, "changes": [{ "key": "count", "value": "41" }] })).await;
    subscriber.expect(&["state 41"]).await;
    admin("erase", json!({ "key": key })).await;
    subscriber.expect(&["state 0"]).await;
    deploy(&client, "w", json!({ "callers": "token" })).await;
    subscriber.expect(&["end"]).await;
    deploy(&client, "w", json!({ "callers": "open" })).await;
    let mut subscriber = Subscriber::connect(&cluster, 1, &key, "").await;
    assert_eq!(client.admin("DELETE", "/v1/workloads/w", b"").await.status, 200);
    subscriber.expect(&["state 0", "end"]).await;
    assert!(Subscriber::connect(&cluster, 1, &key, "").await.head.contains(" 404 "));
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_have_their_own_limit() {
    let limits =
        Limits { followers_max: 40, connections_max: 4, calls_in_flight_max: 2, ..Limits::default() };
    let cluster = TestCluster::start_with(1, limits, long_timeouts()).await;
    let (client, mut subscribers) = (cluster.client(0), Vec::new());
    deploy(&client, "w", json!({})).await;
    for _ in 0..40 {
        subscribers.push(Subscriber::connect(&cluster, 0, "a", "").await);
    }
    let mut rejected_subscriber = Subscriber::connect(&cluster, 0, "a", "").await;
    assert!(
        rejected_subscriber.head.contains(" 200 ")
            && rejected_subscriber.line().await.unwrap().contains("followers_max")
    );
    assert!(
        rejected_subscriber.line().await.unwrap().starts_with("retry: ")
            && rejected_subscriber.next().await == "end"
    );
    call(&client, "a", "add", "").await;
    for subscriber in &mut subscribers {
        subscriber.expect(&["state 0", "added 1"]).await;
    }
    subscribers.truncate(1);
    until("those who have gone are not counted", || cluster.server(0).metrics.subscribers.get() == 1).await;
    cluster.server(0).begin_shutdown();
    subscribers[0].expect(&["end"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn feeds_use_no_state_quota() {
    let (cluster, key, shard) = start_live_cluster().await;
    let client = cluster.client(0);
    deploy(&client, "w", json!({ "limits": { "state_bytes": 1_000 } })).await;
    let same_shard_keys =
        (0..).map(|number| format!("{number:0400}")).filter(|key| shard_of_str(key, SHARDS) == shard);
    let _subscriber = Subscriber::connect(&cluster, 1, &key, "").await;
    // Subscribe both before and after the rows are counted.
    for other_key in same_shard_keys.take(5) {
        Subscriber::connect(&cluster, 1, &other_key, "").await.expect(&["state 0"]).await;
        call(&client, &key, "add", &"x".repeat(2_000)).await;
    }
    assert!(cluster.state(shard).served().bytes("w") > 10_000);
    assert_eq!(query(&client, &key, "get").await.text(), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_excludes_events() {
    let (cluster, key, shard) = start_live_cluster().await;
    let (client, _subscriber) = (cluster.client(0), Subscriber::connect(&cluster, 1, &key, "").await);
    call(&client, &key, "add", "a secret").await;
    let backup = client.admin("GET", &format!("/v1/admin/backup/shards/{shard}"), b"").await;
    let text = String::from_utf8_lossy(&backup.body);
    assert_eq!(
        (text.matches(&key).count(), text.contains("count"), text.contains("a secret")),
        (1, true, false)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn resubscription_is_not_limited_or_blocked() {
    let (cluster, key, shard) = start_live_cluster().await;
    let (client, other_key) = (cluster.client(0), key_owned_by(&cluster, 1));
    let mut stuck = Vec::new();
    for _ in 0..70 {
        stuck.push(Subscriber::connect(&cluster, 2, &key, "").await);
    }
    let mut subscriber = Subscriber::connect(&cluster, 2, &other_key, "").await;
    cluster.hold(0, [shard]);
    deploy(&client, "w", json!({ "key_limits": ["=2/min"] })).await;
    call(&client, &other_key, "ban", "eve").await;
    call(&client, &other_key, "add", "").await;
    subscriber.expect(&["state 0", "banned eve", "added 1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_and_binary_events_survive_handover() {
    let (cluster, key, shard) = start_live_cluster().await;
    let (client, mut subscriber) = (cluster.client(0), Subscriber::connect(&cluster, 1, &key, "").await);
    subscriber.expect(&["state 0"]).await;
    let (cursor, large) =
        (format!("last-event-id: {}\r\n", subscriber.id), format!("said {}", "é".repeat(1 << 20)));
    call(&client, &key, "publish", &large).await;
    assert_eq!(client.call("w", &key, "publish-binary", b"bytes \xff\x00\n").await.status, 200);
    assert!(subscriber.next().await == large);
    drop(subscriber);
    cluster.hand_over(shard, 2).await;
    let mut resumed = Subscriber::connect(&cluster, 0, &key, &cursor).await;
    assert!(resumed.next().await == large);
    resumed.expect(&["bytes base64 /wAK"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn erasing_call_delivers_its_events() {
    let (cluster, key, _) = start_live_cluster().await;
    let (client, mut subscriber) = (cluster.client(0), Subscriber::connect(&cluster, 1, &key, "").await);
    subscriber.expect(&["state 0"]).await;
    let cursor = format!("last-event-id: {}\r\n", subscriber.id);
    call(&client, &key, "add", "").await;
    call(&client, &key, "finish", "over ada has won").await;
    let events = ["added 1", "over ada has won", "state 0"];
    subscriber.expect(&events).await;
    Subscriber::connect(&cluster, 2, &key, &cursor).await.expect(&events).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_deletes_a_long_feed_before_it_returns() {
    let (cluster, key, shard) = start_live_cluster().await;
    let (client, subscriber) = (cluster.client(0), Subscriber::connect(&cluster, 1, &key, "").await);
    for _ in 0..3 {
        call(&client, &key, "publish", &format!("said {}", "x".repeat(1 << 20))).await;
    }
    drop(subscriber);
    let erasure =
        client.admin("POST", "/v1/workloads/w/erase", json!({ "key": key }).to_string().as_bytes()).await;
    assert_eq!(erasure.status, 200);
    let bytes = cluster.state(shard).served().bytes("w");
    assert!(bytes < 1_000, "{bytes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn workload_leaves_subscribers_to_others() {
    let cluster =
        TestCluster::start_with(1, Limits { followers_max: 10, ..Limits::default() }, long_timeouts()).await;
    let (client, mut subscribers) = (cluster.client(0), Vec::new());
    deploy(&client, "w", json!({})).await;
    deploy(&client, "other", json!({})).await;
    deploy(&client, "closed", json!({ "limits": { "subscribers": 0 } })).await;
    for _ in 0..9 {
        subscribers.push(Subscriber::connect(&cluster, 0, "a", "").await);
    }
    for workload in ["w", "closed"] {
        let mut rejected =
            Subscriber::open(&cluster, 0, &format!("/v1/call/{workload}/a?method=view"), "").await;
        assert!(rejected.line().await.unwrap().contains("--limit subscribers"));
    }
    Subscriber::open(&cluster, 0, "/v1/call/other/a?method=view", "").await.expect(&["state 0"]).await;
    let metrics = client.admin("GET", "/metrics", b"").await;
    for line in
        ["shardloom_subscribers{workload=\"w\"} 9", "shardloom_subscribers_rejected_total{workload=\"w\"} 1"]
    {
        assert!(metrics.text().contains(line), "{}", metrics.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn query_timeout_is_permanent() {
    let (cluster, key, _) = start_live_cluster().await;
    let client = cluster.client(1);
    let component = client.upload(&crate::guests::guest("faulty")).await;
    deploy(&client, "faulty", json!({ "component": component, "limits": { "deadline_ms": 50 } })).await;
    let path = format!("/v1/call/faulty/{key}?method=loop");
    client.send("GET", &path, &[("accept", "text/event-stream")], b"").await.problem(
        504,
        "guest-timeout",
        "rolled-back",
    );
}
