//! Shard functions: deploy-time checks, operator warnings, and protection against losing keys.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use shardloom_control::ControlCommand;
use shardloom_control::ReplaceFunction;
use shardloom_control::operations::SetMovable;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

use crate::client::{Client, Reply};
use crate::guests::guest;
use crate::test_cluster::{Link, SHARDS, TestCluster};
use crate::wait::until;

/// Deploys `handler` with the given shard function, or with the built-in one if `None`.
async fn deploy(client: &Client, name: &str, handler: &str, function: Option<&str>) -> Reply {
    let component = client.upload(&guest(handler)).await;
    let function = match function {
        Some(function) => json!(client.upload(&guest(function)).await),
        None => Value::Null,
    };
    put_manifest(client, name, &json!({ "component": component, "shard_function": function })).await
}

async fn put_manifest(client: &Client, name: &str, manifest: &Value) -> Reply {
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await
}

async fn warnings(client: &Client) -> Vec<String> {
    let status = client.admin("GET", "/v1/status", b"").await.json();
    serde_json::from_value(status["warnings"].clone()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_function_with_imports_is_rejected() {
    let cluster = TestCluster::start(1).await;
    let bytes = guest("impure-shard-function");
    let path = format!("/v1/components/{}", crate::client::sha256(&bytes));
    let rejection = cluster.client(0).admin("PUT", &path, &bytes).await.problem(400, "bad-request", "no");
    let detail = rejection["detail"].as_str().unwrap();
    assert!(detail.contains("shardloom:impure/clock@0.1.0") && detail.contains("shard-function"), "{detail}");
}

#[tokio::test(flavor = "multi_thread")]
async fn function_is_fixed_while_state_exists() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "word-count", None).await.status, 200);
    // Store a single key on one shard.
    assert_eq!(client.call("w", "acme:1", "add", b"5").await.text(), "5");
    let version = cluster.view(0).workloads["w"].version;

    // The change is rejected through any node, whatever the new function is.
    let rejection = deploy(&cluster.client(2), "w", "word-count", Some("by-tenant")).await;
    let detail = rejection.problem(409, "refused", "no")["detail"].as_str().unwrap().to_owned();
    for part in ["w has state on 1 shard(s)", "under another name", "Nothing was changed"] {
        assert!(detail.contains(part), "{detail}");
    }
    assert_eq!(cluster.view(0).workloads["w"].version, version);
    assert_eq!(client.call("w", "acme:1", "get", b"").await.text(), "5");
    // A deploy that keeps the function still works.
    assert_eq!(deploy(&client, "w", "word-count", None).await.status, 200);

    // Undeploying the workload does not move its keys.
    assert_eq!(client.admin("DELETE", "/v1/workloads/w", b"").await.json(), json!({}));
    deploy(&client, "w", "word-count", Some("by-tenant")).await.problem(409, "refused", "no");
    assert_eq!(deploy(&client, "w", "word-count", None).await.status, 200);
    assert_eq!(client.call("w", "acme:1", "get", b"").await.text(), "5");

    let delete_reply =
        cluster.client(1).admin("DELETE", "/v1/workloads/w?delete_state=true", b"").await.json();
    assert_eq!(delete_reply, json!({ "rows_deleted": 1 }));
    for function in [Some("by-tenant"), Some("by-range"), None] {
        // With no state left, any function is allowed.
        let reply = deploy(&client, "w", "word-count", function).await;
        assert_eq!(reply.status, 200, "{function:?}: {}", reply.text());
        assert_eq!(client.call("w", "acme:1", "get", b"").await.text(), "0");
    }
    // Once a function has placed state, it cannot be removed or replaced.
    assert_eq!(deploy(&client, "w", "word-count", Some("by-tenant")).await.status, 200);
    client.call("w", "acme:1", "add", b"7").await;
    for function in [None, Some("by-range")] {
        deploy(&client, "w", "word-count", function).await.problem(409, "refused", "no");
    }
    assert_eq!(cluster.client(2).call("w", "acme:1", "get", b"").await.text(), "7");
}

#[tokio::test(flavor = "multi_thread")]
async fn function_change_needs_all_shards_checked() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "word-count", None).await.status, 200);
    cluster.hold(1, [ShardId(1)]);
    let rejection = deploy(&client, "w", "word-count", Some("by-tenant")).await;
    let detail = rejection.problem(503, "not-confirmed", "no")["detail"].as_str().unwrap().to_owned();
    assert!(detail.contains("1 shard(s) (1)"), "{detail}");
    cluster.hold(1, []);
    assert_eq!(deploy(&client, "w", "word-count", Some("by-tenant")).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_write_follows_function_change() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "word-count", None).await.status, 200);
    let states: Vec<_> = (0..SHARDS).map(|shard| cluster.state(ShardId(shard))).collect();
    let resume: Vec<_> = states.iter().map(|state| state.delay_next_write()).collect();
    let (write_reply, ()) = tokio::join!(client.call("w", "acme:1", "add", b"5"), async {
        until("the call is about to write", || states.iter().any(|state| state.is_delaying())).await;
        let deployed = deploy(&client, "w", "word-count", Some("by-tenant")).await;
        assert_eq!(deployed.status, 200, "{}", deployed.text());
        drop(resume);
    });
    assert_eq!(write_reply.text(), "5");
    assert_eq!(client.call("w", "acme:1", "get", b"").await.text(), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn any_call_clears_movable_flag() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "word-count", None).await.status, 200);
    // Simulate a deploy that sets the flag before checking for state, and whose node then dies.
    let movable = SetMovable { name: "w".into(), movable: true };
    // Until the flag is cleared, the owner cannot know that no other shard has written the key.
    for (method, body, total) in [("get", &b""[..], "0"), ("add", b"5", "5")] {
        cluster.write(ControlCommand::SetMovable(movable.clone())).await;
        assert!(cluster.view(1).movable.contains("w"));
        assert_eq!(client.call("w", "acme:1", method, body).await.text(), total);
        until("the flag is cleared", || cluster.view(0).movable.is_empty()).await;
    }
    deploy(&client, "w", "word-count", Some("by-tenant")).await.problem(409, "refused", "no");
    assert_eq!(client.call("w", "acme:1", "get", b"").await.text(), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_holds_until_a_write_for_a_moving_key() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let component = client.upload(&guest("word-count")).await;
    // This function maps all ordinary keys to shard 0.
    let function = client.upload(&guest("faulty-shard-function")).await;
    let manifest = json!({ "component": component, "shard_function": function, "state_scope": "object" });
    assert_eq!(put_manifest(&client, "w", &manifest).await.status, 200);
    let key = |stays: bool| {
        let mut keys = (0..1_000).map(|number| format!("k{number}"));
        keys.find(|key| (shard_of_str(key, SHARDS) == ShardId(0)) == stays).unwrap()
    };
    // Each lock simulates a deploy of the built-in function whose node dies during the comparison.
    for (until, stays, holds) in [(u64::MAX, true, true), (u64::MAX, false, false), (0, true, false)] {
        cluster.write(ReplaceFunction::Lock { name: "w".into(), candidate: None, until }.into()).await;
        until_locked(&cluster, true).await;
        assert_eq!(client.call("w", &key(stays), "add", b"1").await.status, 200);
        until_locked(&cluster, holds).await;
    }
}

async fn until_locked(cluster: &TestCluster, is_locked: bool) {
    let agrees = |node| cluster.view(node).function_locks.contains_key("w") == is_locked;
    until("all nodes have applied the lock's state", || (0..2).all(agrees)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_deletion_spares_other_workloads() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    client.deploy("word-count").await;
    client.deploy("kv").await;
    for key in 0..40 {
        client.call("word-count", &format!("k{key}"), "add", b"1").await;
        client.call("kv", &format!("k{key}"), "put", b"kept").await;
    }
    let delete_reply = client.admin("DELETE", "/v1/workloads/word-count?delete_state=true", b"").await.json();
    assert_eq!(delete_reply, json!({ "rows_deleted": 40 }));
    for key in 0..40 {
        assert_eq!(client.call("kv", &format!("k{key}"), "get", b"").await.text(), "kept");
    }
    // Repeating the deletion succeeds, but deleting a name that never existed fails.
    let second_reply = client.admin("DELETE", "/v1/workloads/word-count?delete_state=true", b"").await.json();
    assert_eq!(second_reply, json!({ "rows_deleted": 0 }));
    let never = client.admin("DELETE", "/v1/workloads/never?delete_state=true", b"").await;
    never.problem(404, "unknown-workload", "no");
}

#[tokio::test(flavor = "multi_thread")]
async fn function_failures_are_isolated_and_reported() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "f", "faulty", Some("faulty-shard-function")).await.status, 200);
    assert!(warnings(&client).await.iter().all(|warning| !warning.contains("shard function")));
    for key in ["trap", "out-of-range", "loop"] {
        client.call("f", key, "ok", b"").await.problem(500, "shard-function-failed", "no");
        assert_eq!(client.call("f", "fine", "ok", b"x").await.text(), "x", "after {key}");
    }
    // Node 0 saw the failures, and node 2 reports them.
    let warnings = warnings(&cluster.client(2)).await;
    let function_warnings: Vec<&String> =
        warnings.iter().filter(|warning| warning.contains("shard function of f")).collect();
    assert_eq!(function_warnings.len(), 1, "{warnings:?}");
    for part in
        ["3 recent call(s)", "\"loop\"", "ran out of fuel", "shard-function-failed", "Fix the function"]
    {
        assert!(function_warnings[0].contains(part), "{function_warnings:?}");
    }
    // The warning does not carry over to a different function.
    assert_eq!(deploy(&client, "f", "faulty", Some("by-tenant")).await.status, 200);
    let status = cluster.client(1).admin("GET", "/v1/status", b"").await.json();
    assert!(!status["warnings"].to_string().contains("shard function of f"), "{status}");
}

/// Returns the path of a component's compiled code on `node`.
fn code_path(cluster: &TestCluster, node: usize, digest: &str) -> PathBuf {
    let is_match = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with(digest) && name.ends_with(".native")
    };
    let files = fs::read_dir(cluster.components(node)).unwrap().map(|entry| entry.unwrap().path());
    files.into_iter().find(is_match).unwrap()
}

/// Replaces a component's compiled code on one node's disk with another component's code. This simulates
/// corruption that no checksum detects: the metadata still names the original component, and the checksum is
/// valid.
fn swap_code(cluster: &TestCluster, node: usize, digest: &str, replacement: &str) {
    // File layout: magic and version, checksum of the rest, metadata length, metadata, code.
    const CHECKSUM_OFFSET: usize = 12;
    const PAYLOAD_OFFSET: usize = CHECKSUM_OFFSET + size_of::<u128>();
    let parts = |bytes: &[u8]| {
        let metadata_len =
            u32::from_le_bytes(bytes[PAYLOAD_OFFSET..PAYLOAD_OFFSET + 4].try_into().unwrap()) as usize;
        let code_offset = PAYLOAD_OFFSET + 4 + metadata_len;
        (bytes[PAYLOAD_OFFSET..code_offset].to_vec(), bytes[code_offset..].to_vec())
    };
    let path = code_path(cluster, node, digest);
    let original_code = fs::read(&path).unwrap();
    let replacement_code = fs::read(code_path(cluster, node, replacement)).unwrap();
    let rest = [parts(&original_code).0, parts(&replacement_code).1].concat();
    let sum = shardloom_protocol::digest::checksum(&rest).to_le_bytes();
    fs::write(path, [&original_code[..CHECKSUM_OFFSET], &sum, &rest].concat()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn disagreeing_node_fails_deploy() {
    let cluster = TestCluster::start_uncached(3).await;
    let client = cluster.client(0);
    let component = client.upload(&guest("word-count")).await;
    let function = client.upload(&guest("by-tenant")).await;
    // Node 1 has both components before the deploy, and runs the wrong one's code.
    let other_function = cluster.client(1).upload(&guest("by-range")).await;
    cluster.client(1).upload(&guest("by-tenant")).await;
    swap_code(&cluster, 1, &function, &other_function);

    let manifest = json!({ "component": component, "shard_function": function });
    let rejection = put_manifest(&client, "w", &manifest).await.problem(409, "refused", "no");
    let detail = rejection["detail"].as_str().unwrap();
    let node_result = |node| format!("node {} returned shard", cluster.id(node));
    for part in ["for key", &node_result(0), &node_result(1)] {
        assert!(detail.contains(part), "{detail}");
    }
    assert_eq!(client.admin("GET", "/v1/workloads", b"").await.json(), json!([]));

    // The deploy succeeds once the node's corrupt file is removed.
    fs::remove_file(code_path(&cluster, 1, &function)).unwrap();
    cluster.server(1).guests.retain(|_| false);
    let reply = put_manifest(&client, "w", &manifest).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_detects_misrouted_calls() {
    let cluster = TestCluster::start_uncached(2).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "w", "word-count", Some("by-tenant")).await.status, 200);
    let function = crate::client::sha256(&guest("by-tenant"));
    let other_function = cluster.client(1).upload(&guest("by-range")).await;
    swap_code(&cluster, 1, &function, &other_function);
    cluster.server(1).guests.retain(|_| false);

    // The corrupt node routes some keys to the other node's shards, and that node detects the mismatch.
    let mut disagreements = 0;
    for letter in 'a'..='z' {
        // `by-range` maps each letter to a different shard, so some land on the other node.
        let key = format!("{letter}:x");
        let reply = cluster.client(1).call("w", &key, "add", b"1").await;
        if reply.status == 500 {
            let problem = reply.problem(500, "shard-function-failed", "no");
            assert!(
                problem["detail"].as_str().unwrap().contains(&format!("on node {}", cluster.id(0))),
                "{problem}"
            );
            disagreements += 1;
        }
    }
    assert!(disagreements > 0, "every call reached the right shard by chance");
    let warnings = warnings(&client).await;
    assert!(warnings.iter().any(|warning| warning.contains("shard function of w")), "{warnings:?}");
    // The healthy node keeps serving its own shards.
    let served_reply =
        cluster.client(0).call("w", &key_owned_by(&cluster, "by-tenant", 0).await, "add", b"1").await;
    assert_eq!(served_reply.status, 200, "{}", served_reply.text());
}

/// Returns a key that `function` maps to a shard owned by `node`.
async fn key_owned_by(cluster: &TestCluster, function: &str, node: usize) -> String {
    let digest = shardloom_protocol::digest::Digest(Sha256::digest(guest(function)).into());
    let function = cluster.server(node).guests.shard_function(&digest).await.unwrap();
    let view = cluster.view(node);
    let is_owned = |key: &String| {
        let shard = shardloom_sharding::ids::ShardId(function.shard_of(key, view.shard_count()).unwrap());
        view.map.owner(shard) == Some(view.this_node)
    };
    (0..).map(|number| format!("key-{number}:x")).find(is_owned).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn status_works_with_unreachable_node() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    assert_eq!(deploy(&client, "f", "faulty", Some("faulty-shard-function")).await.status, 200);
    client.call("f", "trap", "ok", b"").await.problem(500, "shard-function-failed", "no");
    cluster.set_link(1, Link::Cut);
    assert!(warnings(&client).await.iter().any(|warning| warning.contains("shard function of f")));
}
