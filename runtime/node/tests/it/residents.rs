//! Resident objects: an instance's memory lasts only as long as it agrees with its object's state.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use shardloom::config::limits::Limits;
use shardloom_sharding::key::shard_of_str;

use crate::live::{call, query};
use crate::room::{deploy_room, edit_count, erase, start_room_cluster};
use crate::test_cluster::SHARDS;

#[tokio::test(flavor = "multi_thread")]
async fn memory_holds_exactly_the_commits_since_the_last_drop() {
    let (cluster, key, shard) = start_room_cluster(Limits::default()).await;
    let neighbor = (0..).map(|number| format!("n{number}")).find(|key| shard_of_str(key, SHARDS) == shard);
    let (keys, seed) = ([key, neighbor.unwrap()], rand::random());
    let (mut random, mut memory, mut owner) = (StdRng::seed_from_u64(seed), [0; 2], 0);
    for step in 0..120 {
        let (client, index) = (cluster.client(step % 3), random.random_range(0..2));
        let (key, action) = (&keys[index], random.random_range(0..20));
        match action {
            0..4 => drop(client.call("w", key, ["fail", "trap", "discard", "erase"][action], b"").await),
            4 => edit_count(&client, key, 7).await,
            5 => erase(&client, key).await,
            6 => {
                owner = (owner + 1) % 3;
                cluster.hand_over(shard, owner).await;
            }
            7 => drop(deploy_room(&client, json!({ "config": { "step": step.to_string() } })).await),
            8 => {
                // The same version runs again afterwards, and must not find its old memory.
                deploy_room(&client, json!({ "config": { "canary": "yes" }, "canary": "99%" })).await;
                assert_eq!(client.admin("POST", "/v1/workloads/w/rollback", b"").await.status, 200);
            }
            9 => assert_eq!(query(&client, key, "memory").await.text(), "0 resident="),
            _ => drop(call(&client, key, "add", "").await),
        }
        match action {
            0..6 => memory[index] = 0,
            6..9 => memory = [0; 2],
            9 => {}
            _ => memory[index] += 1,
        }
        for (key, increments) in keys.iter().zip(memory) {
            let expected = format!("{increments} resident=true");
            assert_eq!(
                call(&client, key, "memory", "").await,
                expected,
                "seed {seed}, step {step}: {action}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_residents_are_evicted_at_the_instance_limit() {
    let (cluster, ..) = start_room_cluster(Limits { instances_max: 32, ..Limits::default() }).await;
    let client = cluster.client(0);
    for number in 0..400 {
        assert_eq!(call(&client, &format!("k{number}"), "add", "").await, "1");
    }
    let instances = (0..3).map(|node| cluster.server(node).metrics.instances.get()).max();
    assert!(instances < Some(64), "{instances:?}");
}
