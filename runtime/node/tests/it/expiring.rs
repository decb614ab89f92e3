//! Values that expire: gone after their time, for every call, and from the disk.

use std::time::Duration;

use serde_json::json;
use shardloom_objects::Write;
use shardloom_objects::expiring::with_expiry;
use shardloom_objects::expiry::{EXPIRY, of_value};
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::memory::Rows;
use shardloom_objects::timers::{DUE, with_index};
use shardloom_protocol::batch::Change;
use shardloom_sharding::key::shard_of_str;
use tokio::time::sleep;

use crate::client::{Client, key_of};
use crate::guests::guest;
use crate::waiting::until;
use crate::world::{SHARDS, World};

async fn deploy(client: &Client, scope: &str) {
    let manifest = json!({ "component": client.upload(&guest("timed")).await, "state_scope": scope });
    let reply = client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn call(client: &Client, key: &str, method: &str, body: &str) -> String {
    let reply = client.call("w", key, method, body.as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.text().to_owned()
}

/// Waits until a row has this value.
async fn kept(client: &Client, key: &str, row: &str, wanted: &str) {
    for _ in 0..600 {
        if call(client, key, "kept", row).await == wanted {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
    panic!("{row} of {key} is not {wanted:?}");
}

/// Rows of the server's own that the workload keeps on a key's shard.
fn own_rows(world: &World, key: &str) -> usize {
    let state = world.state(shard_of_str(key, SHARDS));
    let of = |kind: u8| state.rows("w", &[kind], &[kind + 1]).len();
    of(EXPIRY) + of(TIMERS) + of(DUE)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_gone_after_its_time_unless_it_is_written_again() {
    for scope in ["object", "shard"] {
        let world = World::start(2).await;
        let client = world.client(1);
        deploy(&client, scope).await;
        let key = key_of(&world, 0);
        for row in ["gone 300 1", "good 300 1", "later 300 1", "deleted 300 1", "far 3600000 1"] {
            assert_eq!(call(&client, &key, "keep", row).await, "ok");
        }
        assert_eq!(call(&client, &key, "keep", "good 0 2").await, "ok");
        assert_eq!(call(&client, &key, "keep", "later 3600000 2").await, "ok");
        kept(&client, &key, "gone", "-").await;
        kept(&client, &key, "deleted", "-").await;
        for (row, value) in [("good", "2"), ("later", "2"), ("far", "1")] {
            assert_eq!(call(&client, &key, "kept", row).await, value, "{row} by {scope}");
        }
        // Two values are left that expire: each has two rows, and their key a timer with its date.
        assert_eq!(own_rows(&world, &key), 2 * 2 + 2);
        assert_eq!(client.admin("GET", "/v1/workloads/w/timers", b"").await.json()["timers"], json!([]));
        // Its next owner knows as well.
        world.hand_over(shard_of_str(&key, SHARDS), 1).await;
        assert_eq!(call(&client, &key, "kept", "gone").await, "-");
        assert_eq!(call(&client, &key, "kept", "far").await, "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_of_a_key_that_nobody_calls_any_more_leave_nothing() {
    let world = World::start(1).await;
    let client = world.client(0);
    deploy(&client, "object").await;
    for row in 1..=20 {
        call(&client, "a", "keep", &format!("row-{row} {} 1", 50 * row)).await;
    }
    let state = world.state(shard_of_str("a", SHARDS));
    until("nothing is left of them", || {
        state.rows("w", &[0x10], &[0x11]).is_empty() && own_rows(&world, "a") == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_with_long_keys_that_expire_together_go_in_batches_that_the_log_takes() {
    let world = World::start(1).await;
    let (client, state) = (world.client(0), world.state(shard_of_str("a", SHARDS)));
    deploy(&client, "shard").await;
    let mut writes = Vec::new();
    for key in (0..450).map(|number| format!("\0{number:01000}")) {
        writes
            .push(Write { key: of_value(key.as_bytes()), value: Some(1_u64.to_be_bytes().to_vec().into()) });
        writes.push(Write { key: key.into(), value: Some("v".into()) });
    }
    let rows = with_index(&Rows::default(), with_expiry(&Rows::default(), writes).unwrap()).unwrap();
    let changes: Vec<Change> = rows.into_iter().map(|Write { key, value }| Change { key, value }).collect();
    assert!(changes.iter().map(|change| change.key.len()).sum::<usize>() > 1 << 20, "more than one batch");
    for part in changes.chunks(500) {
        state.write("w", part.to_vec()).await;
    }
    assert_eq!(call(&client, "a", "kept", &format!("{:01000}", 449)).await, "-");
    // An owner that begins looks for timers, and this one takes the further steps.
    world.hand_over(shard_of_str("a", SHARDS), 0).await;
    until("all are removed", || state.rows("w", &[0], &[1]).is_empty()).await;
    until("nothing is left of them", || own_rows(&world, "a") == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_sees_no_value_after_its_time_where_neither_a_call_nor_a_timer_comes() {
    let world = World::start(1).await;
    let client = world.client(0);
    let component = client.upload(&guest("timed")).await;
    let manifest = json!({ "component": component, "state_scope": "object", "read_only": ["kept"] });
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
    assert_eq!(client.admin("POST", "/v1/workloads/w/pause", b"").await.status, 200);
    call(&client, "a", "keep", "far 3600000 1").await;
    call(&client, "a", "keep", "gone 300 1").await;
    kept(&client, "a", "gone", "-").await;
    assert_eq!(call(&client, "a", "kept", "far").await, "1");
    assert_eq!(own_rows(&world, "a"), 2 + 2, "the log has decided");
}
