//! Timers: calls that a workload schedules for itself.

use std::sync::Arc;

use serde_json::{Value, json};
use shardloom_control::ControlCommand;
use shardloom_control::operations::{DeployWorkload, SetPaused};
use shardloom_control::restores::RestoreChange;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::timers::{DEAD_LETTER, DUE};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use tokio::task::JoinSet;

use crate::client::{Client, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster};
use crate::wait::{until, until_async};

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

async fn total(client: &Client, key: &str) -> u64 {
    call(client, key, "get", "").await.parse().unwrap()
}

/// Counts the timer runs that a node has started.
fn count_runs(cluster: &TestCluster, node: usize) -> u64 {
    let metrics = cluster.server(node).metrics.to_text();
    let count = metrics.lines().find_map(|line| line.split_once("timer_lateness_seconds_count "));
    count.map_or(0, |(_, count)| count.parse().unwrap())
}

/// Waits until the key's total equals `expected`. A total that keeps growing can pass it unseen.
async fn wait_for_total(client: &Client, key: &str, expected: &str) {
    let mut last = String::new();
    for _ in 0..600 {
        last = call(client, key, "get", "").await;
        if last == expected {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("the total of {key} is {last}, expected {expected}");
}

/// Pauses or resumes the workload's timers.
async fn set_paused(cluster: &TestCluster, is_paused: bool) {
    cluster.write(ControlCommand::SetPaused(SetPaused { name: "w".into(), paused: is_paused })).await;
}

/// Redeploys the current version with a change, bypassing the nodes' deploy checks.
async fn redeploy(cluster: &TestCluster, change: impl FnOnce(&mut WorkloadSpec)) {
    let current = Arc::clone(&cluster.view(0).workloads["w"]);
    let mut deploy =
        DeployWorkload { name: "w".into(), spec: current.spec.clone(), replaces: current.activation };
    change(&mut deploy.spec);
    cluster.write(ControlCommand::DeployWorkload(deploy)).await;
}

/// Counts the workload's rows of one kind on the key's shard.
fn count_rows(cluster: &TestCluster, key: &str, kind: u8) -> usize {
    let state = cluster.state(shard_of_str(key, SHARDS));
    state.rows("w", &[kind], &[kind + 1]).len()
}

async fn list_timers(client: &Client, query: &str) -> Vec<Value> {
    let reply = client.admin("GET", &format!("/v1/workloads/w/timers?{query}"), b"").await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()["timers"].as_array().unwrap().clone()
}

/// Waits until the key's first timer has failed at least `tries` times, and returns the key's timers.
async fn wait_for_tries(client: &Client, key: &str, tries: u64) -> Vec<Value> {
    let list = async || list_timers(client, &format!("key={key}")).await;
    until_async("the timer has failed", async || list().await[0]["tries"].as_u64() >= Some(tries)).await;
    list().await
}

async fn change_timer(client: &Client, key: &str, name: &str, action: &str) -> u16 {
    let change = json!({ "key": key, "name": name, "act": action }).to_string();
    client.admin("POST", "/v1/workloads/w/timers", change.as_bytes()).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn timer_fires_exactly_once() {
    for scope in ["shard", "object"] {
        let cluster = TestCluster::start(2).await;
        let client = cluster.client(0);
        deploy(&client, scope).await;
        let keys = [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)];
        for key in &keys {
            assert_eq!(call(&client, key, "set", "later +30 add 5").await, "ok");
            assert_eq!(call(&client, key, "set", "who +30 who").await, "ok");
            assert_eq!(call(&client, key, "set", "never +60000 add 100").await, "ok");
            assert_eq!(call(&client, key, "cancel", "never").await, "true");
        }
        for key in &keys {
            wait_for_total(&client, key, "5").await;
            until("nothing is left of them", || {
                [TIMERS, DUE].iter().all(|kind| count_rows(&cluster, key, *kind) == 0)
            })
            .await;
            assert_eq!(call(&client, key, "who", "").await, "timer who");
            assert_eq!(call(&client, key, "get", "").await, "5");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rescheduled_and_repeating_timers_keep_firing() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "object").await;
    call(&client, "chain", "set", "again +1 again 5 20").await;
    call(&client, "often", "set", "tick *100 add 1").await;
    wait_for_total(&client, "chain", "20").await;
    until_async("it has repeated", async || total(&client, "often").await >= 3).await;
    assert_eq!(call(&client, "often", "cancel", "tick").await, "true");
    let before = total(&client, "often").await;
    call(&client, "witness", "set", "later +300 add 1").await;
    wait_for_total(&client, "witness", "1").await;
    assert_eq!((total(&client, "chain").await, total(&client, "often").await), (20, before));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_timer_becomes_dead_letter() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    deploy(&client, "object").await;
    let key = key_owned_by(&cluster, 0);
    call(&client, &key, "set", "bad +1 refuse").await;
    call(&client, &key, "set", "far +3600000 add 1").await;
    until("its run is given up", || count_rows(&cluster, &key, DEAD_LETTER) == 1).await;
    assert_eq!(call(&client, &key, "get", "").await, "0", "the call has no effects");
    let dead_letters = list_timers(&client, "given_up=true").await;
    assert_eq!(
        (dead_letters.len(), &dead_letters[0]["name"], &dead_letters[0]["due_unix_ms"]),
        (1, &json!("bad"), &Value::Null)
    );
    assert!(dead_letters[0]["trouble"].as_str().unwrap().contains("as asked"), "{dead_letters:?}");
    let names: Vec<Value> =
        list_timers(&client, "").await.iter().map(|timer| timer["name"].clone()).collect();
    assert_eq!(names, ["bad", "far"]);
    let status = client.admin("GET", "/v1/status", b"").await.json();
    let has_warning = |status: &Value| status["warnings"].to_string().contains("timers w --dead-letters");
    assert!(has_warning(&status), "{status}");

    assert_eq!(change_timer(&client, &key, "bad", "run").await, 200);
    until("it was refused again", || count_runs(&cluster, 0) == 2).await;
    assert_eq!(change_timer(&client, &key, "far", "run").await, 200);
    wait_for_total(&client, &key, "1").await;
    assert_eq!(change_timer(&client, &key, "bad", "drop").await, 200);
    assert_eq!(
        (change_timer(&client, &key, "bad", "drop").await, list_timers(&client, "").await.len()),
        (404, 0)
    );
    assert!(!has_warning(&client.admin("GET", "/v1/status", b"").await.json()));
}

#[tokio::test(flavor = "multi_thread")]
async fn trapping_timer_is_retried() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "object").await;
    call(&client, "a", "set", "trap +1 trap").await;
    let timers = wait_for_tries(&client, "a", 2).await;
    assert_eq!(timers.len(), 1);
    assert!(timers[0]["trouble"].as_str().unwrap().contains("trapped"), "{timers:?}");
    assert_eq!(call(&client, "a", "get", "").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_failure_counts_as_failed_attempt() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "object").await;
    set_paused(&cluster, true).await;
    call(&client, "a", "set", "later +1 add 1").await;
    // A normal deploy would catch this, but a guest can also fail at startup for reasons that arise later.
    redeploy(&cluster, |spec| spec.limits.memory_bytes = Some(1 << 16)).await;
    set_paused(&cluster, false).await;
    let timers = wait_for_tries(&client, "a", 1).await;
    assert_eq!(timers.len(), 1);
    assert!(timers[0]["trouble"].is_string(), "{timers:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_fire_after_handover() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    deploy(&client, "object").await;
    let key = key_owned_by(&cluster, 0);
    call(&client, &key, "set", "later +2000 add 1").await;
    let moving_shard: ShardId = shard_of_str(&key, SHARDS);
    cluster.hold(0, [moving_shard]);
    cluster.hand_over(moving_shard, 1).await;
    wait_for_total(&client, &key, "1").await;
    assert_eq!(count_runs(&cluster, 1), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_timers_wait_for_resume() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "shard").await;
    assert_eq!(client.admin("POST", "/v1/workloads/w/pause", b"").await.status, 200);
    call(&client, "a", "set", "later @1 add 1").await;
    call(&client, "b", "set", "tick *100 add 1").await;
    let status = client.admin("GET", "/v1/status", b"").await.json();
    assert!(status["warnings"].to_string().contains("shardloom resume w"), "{status}");
    assert_eq!((call(&client, "a", "get", "").await, count_rows(&cluster, "a", DUE)), ("0".to_owned(), 1));
    assert_eq!(client.admin("POST", "/v1/workloads/w/resume", b"").await.status, 200);
    wait_for_total(&client, "a", "1").await;
    assert_eq!(client.admin("POST", "/v1/workloads/nothing/pause", b"").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn brief_pause_does_not_stall_timers() {
    const ROUNDS: u64 = 100;
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "object").await;
    for round in 1..=ROUNDS {
        call(&client, "a", "set", "soon +1 add 1").await;
        // Commands that are written together are applied together.
        futures::future::join_all(
            [true, false, true, false].map(|is_paused| set_paused(&cluster, is_paused)),
        )
        .await;
        if cluster.view(0).paused.contains("w") {
            set_paused(&cluster, false).await;
        }
        wait_for_total(&client, "a", &round.to_string()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrently_rescheduled_timers_all_fire() {
    const KEYS: usize = 20;
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "object").await;
    let mut callers = JoinSet::new();
    for key in 0..KEYS {
        let (name, task_client) = (format!("chain{key}"), client.clone());
        callers.spawn(async move { call(&task_client, &name, "again", "0 20").await });
        for _ in 0..3 {
            let (name, task_client) = (format!("often{key}"), client.clone());
            callers.spawn(async move {
                for _ in 0..9 {
                    call(&task_client, &name, "set", "flush +0 add 1").await;
                }
                String::new()
            });
        }
    }
    callers.join_all().await;
    for key in 0..KEYS {
        wait_for_total(&client, &format!("chain{key}"), "20").await;
    }
    let count_due_rows =
        || (0..KEYS).map(|key| count_rows(&cluster, &format!("often{key}"), DUE)).sum::<usize>();
    until("none is due any longer", || count_due_rows() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_recover_from_clock_correction() {
    const HOUR_MS: u64 = 3_600_000;
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "object").await;
    let server = cluster.server(0);
    server.router.time.wait_until_known().await;
    let now = server.router.time.now().unwrap();
    server.router.time.set(now + HOUR_MS);
    call(&client, "often", "set", "tick *100 add 1").await;
    call(&client, "failing", "set", "trap +0 trap").await;
    until_async("it has repeated", async || total(&client, "often").await >= 2).await;
    let tries = wait_for_tries(&client, "failing", 1).await[0]["tries"].as_u64().unwrap();
    server.router.time.set(now);
    let runs = total(&client, "often").await;
    until_async("it repeats again", async || total(&client, "often").await >= runs + 5).await;
    wait_for_tries(&client, "failing", tries + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_timer_respects_pause() {
    let cluster = TestCluster::start(1).await;
    let (client, state) = (cluster.client(0), cluster.state(shard_of_str("a", SHARDS)));
    deploy(&client, "object").await;
    set_paused(&cluster, true).await;
    call(&client, "a", "set", "later @1 add 10").await;
    let resume = state.delay_next_write();
    tokio::join!(call(&client, "a", "add", "1"), async {
        until("the call is about to write", || state.is_delaying()).await;
        set_paused(&cluster, false).await;
        until("the timer waits for it", || cluster.server(0).metrics.queue_depth.get() == 1).await;
        set_paused(&cluster, true).await;
        let _ = resume.send(());
    });
    assert_eq!(call(&client, "a", "get", "").await, "1");
    set_paused(&cluster, false).await;
    wait_for_total(&client, "a", "11").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_survive_handover_after_state_deletion() {
    let cluster = TestCluster::start(2).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 0));
    deploy(&client, "object").await;
    assert_eq!(client.admin("DELETE", "/v1/workloads/w?delete_state=true", b"").await.status, 200);
    deploy(&client, "object").await;
    call(&client, &key, "set", "later +2000 add 1").await;
    cluster.hold(0, [shard_of_str(&key, SHARDS)]);
    cluster.hand_over(shard_of_str(&key, SHARDS), 1).await;
    wait_for_total(&client, &key, "1").await;
    assert_eq!(count_runs(&cluster, 1), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_state_stays_paused_across_deploys() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let step = |change| cluster.write(ControlCommand::Restore(Box::new(change)));
    let restore = step(RestoreChange::Begin { backup: Digest([1; 32]) }).await;
    step(RestoreChange::Name { restore, name: "w".into(), kept: SavedWorkloadState::Rows }).await;
    step(RestoreChange::End { restore }).await;
    for (is_paused, undeploy) in [(true, "w"), (true, "w?delete_state=true"), (false, "w")] {
        deploy(&client, "object").await;
        assert_eq!(client.admin("GET", "/v1/workloads/w/timers", b"").await.json()["is_paused"], is_paused);
        assert_eq!(client.admin("DELETE", &format!("/v1/workloads/{undeploy}"), b"").await.status, 200);
    }
}
