//! Followers by server-sent events.

use futures::FutureExt;
use serde_json::json;
use shardloom::config::limits::Limits;
use shardloom_objects::feed::CALLS_KEPT;
use shardloom_sharding::key::shard_of_str;

use crate::client::key_of;
use crate::live::{Follower, ask, call, deploy, room};
use crate::waiting::until;
use crate::world::{Link, SHARDS, World, patient};

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_gets_the_state_and_then_the_events_and_hints_of_its_topics() {
    let (world, key, shard) = room().await;
    let client = world.client(2);
    call(&client, &key, "publish", "said to nobody").await;
    assert_eq!(world.state(shard).writes(), 0, "nothing is kept without a follower");
    call(&client, &key, "add", "").await;
    let mut all = Follower::of(&world, 0, &key, "").await;
    let mut some = Follower::of(&world, 1, &key, "x-topics: said, soon\r\n").await;
    assert!(all.head.contains("content-type: text/event-stream") && !all.head.contains("shardloom-feed"));
    assert_eq!(client.call("w", &key, "fail", b"").await.status, 409);
    call(&client, &key, "add", "").await;
    call(&client, &key, "hint", "soon a\nother b").await;
    call(&client, &key, "publish", "said c\rid: 1\nsaid d").await;
    all.expect(&["state 1", "added 2", "soon a", "other b", "said c id: 1", "said d"]).await;
    some.expect(&["state 1", "soon a", "said c id: 1", "said d"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_header_nobody_follows() {
    let (world, key, _) = room().await;
    let path = format!("/v1/call/w/{key}?method=get");
    let refused = world.client(1).send("GET", &path, &[("accept", "text/event-stream")], b"").await;
    assert!(refused.problem(400, "bad-request", "no")["detail"].as_str().unwrap().contains("shardloom-feed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_goes_on_through_another_node_or_gets_the_state_again() {
    let (world, key, _) = room().await;
    let (client, mut first) = (world.client(0), Follower::of(&world, 1, &key, "").await);
    call(&client, &key, "publish", "said a\nsaid b").await;
    first.expect(&["state 0", "said a"]).await;
    let place = format!("last-event-id: {}\r\n", first.id);
    call(&client, &key, "add", "").await;
    Follower::of(&world, 2, &key, &place).await.expect(&["said b", "added 1"]).await;
    Follower::of(&world, 2, &key, &format!("{place}x-topics: added\r\n")).await.expect(&["state 1"]).await;
    for _ in 0..CALLS_KEPT {
        call(&client, &key, "add", "").await;
    }
    for place in [&*place, "last-event-id: 65.0-00000000-00000000\r\n", "last-event-id: nonsense\r\n"] {
        Follower::of(&world, 2, &key, place).await.expect(&["state 65"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_goes_on_after_lost_news_and_at_the_next_owner() {
    let (world, key, shard) = room().await;
    let (client, mut follower) = (world.client(0), Follower::of(&world, 1, &key, "").await);
    call(&client, &key, "add", "").await;
    follower.expect(&["state 0", "added 1"]).await;
    world.link(1, Link::Cut);
    call(&client, &key, "add", "").await;
    follower.expect(&["added 2"]).await;
    world.link(1, Link::Up);
    world.hand_over(shard, 2).await;
    call(&client, &key, "add", "").await;
    follower.expect(&["added 3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_an_event_nor_a_hint_leaves_before_the_commit() {
    let (world, key, shard) = room().await;
    let (client, state) = (world.client(0), world.state(shard));
    let mut follower = Follower::of(&world, 0, &key, "").await;
    follower.expect(&["state 0"]).await;
    let (writes, other) = (state.writes(), key_of(&world, 1));
    let hint = async {
        until("the call has written", || state.writes() > writes).await;
        call(&client, &key, "hint", "soon 1").await
    };
    let mut later = Follower::of(&world, 0, &other, "").await;
    state.hold();
    tokio::join!(call(&client, &key, "add", ""), hint, async {
        until("both calls wait", || world.in_flight(0) == 2).await;
        // News of another shard, which has begun later, has come.
        call(&client, &other, "add", "").await;
        later.expect(&["state 0", "added 1"]).await;
        assert!(follower.line().now_or_never().is_none());
        state.commit();
    });
    follower.expect(&["added 1", "soon 1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_refused_at_a_recheck_gets_nothing_more_and_the_others_go_on() {
    let (world, key, _) = room().await;
    let mut eve = Follower::of(&world, 1, &key, "x-user: eve\r\n").await;
    let mut ada = Follower::of(&world, 1, &key, "x-user: ada\r\n").await;
    call(&world.client(0), &key, "ban", "eve").await;
    call(&world.client(0), &key, "add", "").await;
    eve.expect(&["state 0", "banned eve", "end"]).await;
    ada.expect(&["state 0", "banned eve", "added 1"]).await;
    assert!(Follower::of(&world, 1, &key, "x-user: eve\r\n").await.head.contains(" 409 "));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_operator_does_reaches_followers() {
    let (world, key, _) = room().await;
    let (client, mut follower) = (world.client(2), Follower::of(&world, 1, &key, "").await);
    let admin = async |path: &str, body: serde_json::Value| {
        let reply =
            client.admin("POST", &format!("/v1/workloads/w/{path}"), body.to_string().as_bytes()).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    deploy(&client, "w", json!({ "config": { "a": "b" } })).await;
    call(&client, &key, "add", "").await;
    follower.expect(&["state 0", "added 1"]).await;
    admin("rows", json!({ "key": key, "changes": [{ "key": "count", "value": "41" }] })).await;
    follower.expect(&["state 41"]).await;
    admin("erase", json!({ "key": key })).await;
    follower.expect(&["state 0"]).await;
    deploy(&client, "w", json!({ "callers": "token" })).await;
    follower.expect(&["end"]).await;
    deploy(&client, "w", json!({})).await;
    let mut follower = Follower::of(&world, 1, &key, "").await;
    assert_eq!(client.admin("DELETE", "/v1/workloads/w", b"").await.status, 200);
    follower.expect(&["state 0", "end"]).await;
    assert!(Follower::of(&world, 1, &key, "").await.head.contains(" 404 "));
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_are_counted_apart_and_one_too_many_is_told_to_come_again() {
    let limits =
        Limits { followers_max: 40, connections_max: 4, calls_in_flight_max: 2, ..Limits::default() };
    let world = World::start_with(1, limits, patient()).await;
    let (client, mut followers) = (world.client(0), Vec::new());
    deploy(&client, "w", json!({})).await;
    for _ in 0..40 {
        followers.push(Follower::of(&world, 0, "a", "").await);
    }
    let mut refused = Follower::of(&world, 0, "a", "").await;
    assert!(refused.head.contains(" 200 ") && refused.line().await.unwrap().contains("followers_max"));
    assert!(refused.line().await.unwrap().starts_with("retry: ") && refused.next().await == "end");
    call(&client, "a", "add", "").await;
    for follower in &mut followers {
        follower.expect(&["state 0", "added 1"]).await;
    }
    followers.truncate(1);
    until("those who have gone are not counted", || world.server(0).metrics.followers.get() == 1).await;
    world.server(0).begin_shutdown();
    followers[0].expect(&["end"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn feeds_take_nothing_of_the_quota() {
    let (world, key, shard) = room().await;
    let client = world.client(0);
    deploy(&client, "w", json!({ "limits": { "state_bytes": 1_000 } })).await;
    let neighbours =
        (0..).map(|number| format!("{number:0400}")).filter(|key| shard_of_str(key, SHARDS) == shard);
    let _follower = Follower::of(&world, 1, &key, "").await;
    // Some before the rows are counted, and some after.
    for neighbour in neighbours.take(5) {
        Follower::of(&world, 1, &neighbour, "").await.expect(&["state 0"]).await;
        call(&client, &key, "add", &"x".repeat(2_000)).await;
    }
    assert!(world.state(shard).served().bytes("w") > 10_000);
    assert_eq!(ask(&client, &key, "get").await.text(), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_state_and_no_event() {
    let (world, key, shard) = room().await;
    let (client, _follower) = (world.client(0), Follower::of(&world, 1, &key, "").await);
    call(&client, &key, "add", "a secret").await;
    let backup = client.admin("GET", &format!("/v1/admin/backup/shards/{shard}"), b"").await;
    let text = String::from_utf8_lossy(&backup.body);
    assert_eq!(
        (text.matches(&key).count(), text.contains("count"), text.contains("a secret")),
        (1, true, false)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_that_are_asked_again_use_up_no_bound_and_wait_for_no_other_object() {
    let (world, key, shard) = room().await;
    let (client, other) = (world.client(0), key_of(&world, 1));
    let mut stuck = Vec::new();
    for _ in 0..70 {
        stuck.push(Follower::of(&world, 2, &key, "").await);
    }
    let mut follower = Follower::of(&world, 2, &other, "").await;
    world.hold(0, [shard]);
    deploy(&client, "w", json!({ "key_limits": ["=2/min"] })).await;
    call(&client, &other, "ban", "eve").await;
    call(&client, &other, "add", "").await;
    follower.expect(&["state 0", "banned eve", "added 1"]).await;
}
