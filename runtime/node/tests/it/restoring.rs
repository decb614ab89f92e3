//! Rows of a backup come back through any node, and what nobody knows of any more can be removed.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};
use shardloom_protocol::kept::{KeptName, KeptVersion, KeptWorkload};
use shardloom_protocol::shard_file::{StateRow, encode_rows};
use shardloom_sharding::ids::ShardId;

use crate::client::{Client, Reply};
use crate::guests::guest;
use crate::world::World;

const SHARD: ShardId = ShardId(1);

/// A step of the restore of a shard, as clients of the first version take it.
async fn step(world: &World, step: &str, rows: &[u8]) -> Reply {
    let backup = "07".repeat(32);
    let path = format!("/v1/admin/restore/shards/{SHARD}?backup={backup}&step={step}");
    let reply = world.client(0).admin("POST", &path, rows).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply
}

/// Restores the only row of `gone`.
async fn restore(world: &World) {
    let row = StateRow { key: Bytes::from_static(b"\x04goneX"), value: Bytes::from_static(b"1") };
    assert_eq!(step(world, "begin", b"").await.json()["state"], "begun");
    step(world, "rows", &encode_rows([&row]).unwrap()).await;
    step(world, "end", b"").await;
    assert_eq!(step(world, "begin", b"").await.json()["state"], "ended");
    assert!(keeps(world));
}

fn keeps(world: &World) -> bool {
    world.state(SHARD).served().get("gone", b"X").unwrap().is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_of_a_name_that_was_never_deployed_here_can_be_deleted() {
    let world = World::start(2).await;
    restore(&world).await;
    let delete =
        || async { world.client(0).admin("DELETE", "/v1/workloads/gone?delete_state=true", b"").await };
    let deleted = delete().await;
    assert_eq!(deleted.status, 200, "{}", deleted.text());
    assert_eq!(deleted.json()["rows_deleted"], 1);
    assert!(!keeps(&world));
    assert_eq!(delete().await.json()["rows_deleted"], 0, "it may have been interrupted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_whose_rows_are_gone_is_restored_again() {
    let world = World::start(2).await;
    for _ in 0..2 {
        restore(&world).await;
        let change = shardloom_protocol::batch::Change { key: Bytes::from_static(b"X"), value: None };
        world.state(SHARD).write("gone", vec![change]).await;
    }
}

/// Deploys a guest that tells its configuration, and has it tell that on some shards.
async fn deploy_and_call(client: &Client, word: &str) {
    let component = client.upload(&guest("faulty")).await;
    let manifest =
        json!({ "component": component, "config": { "word": word }, "state_scope": "object" }).to_string();
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.as_bytes()).await.status, 200);
    tells(client, word).await;
}

async fn tells(client: &Client, word: &str) {
    for key in 0..8 {
        let told = client.call("w", &format!("key-{key}"), "config", b"").await;
        assert!(told.text().contains(word), "{told:?} instead of {word}");
    }
}

async fn done(client: &Client, method: &str, path: &str, body: &Value) -> Value {
    let reply = client.admin(method, path, body.to_string().as_bytes()).await;
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_ran_under_a_name_before_a_restore_does_not_run_after_it() {
    let (old, new) = (World::start(1).await, World::start(1).await);
    deploy_and_call(&old.client(0), "backed-up").await;
    let spec = old.view(0).workloads["w"].spec.clone();
    let kept = KeptName::Deployed(KeptWorkload {
        current: 1,
        newest: 1,
        versions: vec![KeptVersion { version: 1, before: None, spec }],
        canary: None,
        require_labels: BTreeMap::new(),
    });

    let client = new.client(0);
    deploy_and_call(&client, "tried").await;
    assert_eq!(client.admin("DELETE", "/v1/workloads/w", b"").await.status, 200);
    let begun = done(&client, "POST", "/v1/admin/restore", &json!({ "backup": "11".repeat(32) })).await;
    let restore = &begun["restore"];
    done(&client, "PUT", &format!("/v1/admin/restore/names/w?restore={restore}"), &json!(kept)).await;
    done(&client, "POST", &format!("/v1/admin/restore/end?restore={restore}"), &json!({})).await;
    tells(&client, "backed-up").await;
}
