//! Workloads in object scope, where each key has its own state.

use std::time::Duration;

use serde_json::{Value, json};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::{Client, Reply, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster, TestShard};
use crate::wait::until;

/// The number of test keys on one shard. It is more than a tenant would share a shard with by chance.
const TENANTS: usize = 47;

async fn try_deploy(client: &Client, name: &str, handler: &str, overrides: Value) -> Reply {
    let mut manifest = json!({ "component": client.upload(&guest(handler)).await });
    manifest.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.to_string().as_bytes()).await
}

async fn deploy(client: &Client, name: &str, handler: &str, scope: &str) {
    let reply = try_deploy(client, name, handler, json!({ "state_scope": scope })).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

fn tenants() -> Vec<String> {
    let candidates = (0..).map(|number| format!("tenant-{number}"));
    candidates.filter(|key| shard_of_str(key, SHARDS) == ShardId(0)).take(TENANTS).collect()
}

async fn run_script(client: &Client, key: &str, script: &str) -> String {
    let reply = client.call("w", key, "", script.as_bytes()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.text().trim().to_owned()
}

async fn get_listing(client: &Client, path: &str) -> Value {
    let reply = client.admin("GET", &format!("/v1/workloads/w/{path}"), b"").await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_on_one_shard_are_isolated() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(1);
    deploy(&client, "w", "scripted", "object").await;
    let tenants = tenants();
    for tenant in &tenants {
        run_script(&client, tenant, &format!("set name {tenant}\nadd visits 1\nset passing x")).await;
        run_script(&client, tenant, "delete passing\nadd visits 1").await;
    }
    for tenant in &tenants {
        let script_output = run_script(&client, tenant, "scan - - 100\nget name\nwalk 10").await;
        assert_eq!(script_output, format!("name={tenant} visits=2\n{tenant}\n2 keys in 1 pages"));
    }

    let mut listed_keys: Vec<String> = Vec::new();
    loop {
        let after_param = listed_keys.last().map(|last| format!("&after={last}")).unwrap_or_default();
        let page = get_listing(&client, &format!("objects?limit=10{after_param}")).await;
        assert_eq!(page["unknown_shards"], 0);
        listed_keys
            .extend(page["objects"].as_array().unwrap().iter().map(|key| key.as_str().unwrap().to_owned()));
        if page["next"].is_null() {
            break;
        }
    }
    let mut expected = tenants.clone();
    expected.sort();
    assert_eq!(listed_keys, expected);
    let last = tenants.last().unwrap();
    let rows = get_listing(&cluster.client(0), &format!("rows?key={last}")).await;
    assert_eq!(
        rows["rows"],
        json!([
            { "bucket": null, "key": "name", "value": last },
            { "bucket": null, "key": "visits", "value": "2" },
        ])
    );
    assert_eq!(get_listing(&client, "rows?key=nobody").await["rows"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn scope_is_fixed_while_state_exists() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy(&client, "w", "scripted", "object").await;
    assert_eq!(run_script(&client, "a", "add sum 5").await, "5");
    let detail = |rejection: Value| rejection["detail"].as_str().unwrap().to_owned();
    for overrides in [json!({ "state_scope": "shard" }), json!({ "state_scope": "shard", "canary": "50%" })] {
        let rejection =
            detail(try_deploy(&client, "w", "scripted", overrides).await.problem(409, "refused", "no"));
        assert!(rejection.contains("scope"), "{rejection}");
    }
    client.admin("DELETE", "/v1/workloads/w", b"").await;
    let rejection = detail(
        try_deploy(&client, "w", "scripted", json!({ "state_scope": "shard" }))
            .await
            .problem(409, "refused", "no"),
    );
    assert!(
        rejection.contains("`--state-scope object`") && rejection.contains("Keep the previous setting"),
        "{rejection}"
    );
    deploy(&client, "w", "scripted", "object").await;
    assert_eq!(run_script(&client, "a", "get sum").await, "5");

    client.admin("DELETE", "/v1/workloads/w?delete_state=true", b"").await;
    deploy(&client, "w", "scripted", "shard").await;
    let rejection = client.admin("GET", "/v1/workloads/w/objects", b"").await.problem(409, "refused", "no");
    assert!(detail(rejection).contains("to-objects"));
    // In shard scope, the keys of a shard share their state.
    let tenants = tenants();
    run_script(&client, &tenants[0], "set name x").await;
    assert_eq!(run_script(&client, &tenants[1], "get name").await, "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_object_keys_are_rejected() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "w", "scripted", "object").await;
    let longest = "k".repeat(512);
    assert_eq!(
        run_script(&client, &longest, &format!("set {} 1\nwalk 10", "x".repeat(1000))).await,
        "ok\n1 keys in 1 pages"
    );
    client.call("w", &format!("{longest}k"), "", b"get x").await.problem(414, "too-large", "no");
    client.call("w", "a%00b", "", b"get x").await.problem(400, "bad-request", "no");
    assert_eq!(run_script(&client, "\u{e4}\u{1f375}", "set x 1\nget x").await, "ok\n1");
    assert_eq!(get_listing(&client, "objects?prefix=%C3%A4").await["objects"], json!(["\u{e4}\u{1f375}"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_listed_in_reverse() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy(&client, "w", "scripted", "object").await;
    let sizes = |page: &Value| -> Vec<String> {
        let size = |row: &Value| {
            format!("{}={}", row["key"].as_str().unwrap(), row["value"].as_str().unwrap().len())
        };
        page["rows"].as_array().unwrap().iter().map(size).collect()
    };
    for owner in 0..2 {
        let key = key_owned_by(&cluster, owner);
        // The large values are stored in parts, and two of them fill a page.
        run_script(&client, &key, "set a 1\nset-bytes b 0\nset-bytes c 600000\nset-bytes d 600001\nset e 22")
            .await;
        let first = get_listing(&client, &format!("rows?key={key}&reverse=true")).await;
        assert_eq!(sizes(&first), ["e=2", "d=600001", "c=600000"]);
        let after = first["next"].as_str().unwrap().replace('\\', "%5C");
        let second = get_listing(&client, &format!("rows?key={key}&reverse=true&after={after}")).await;
        assert_eq!(sizes(&second), ["b=0", "a=1"]);
        assert_eq!(second["next"], Value::Null);
    }
}

async fn edit_rows(client: &Client, key: &str, changes: Value) -> Reply {
    let request = json!({ "key": key, "changes": changes }).to_string();
    client.admin("POST", "/v1/workloads/w/rows", request.as_bytes()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn row_edits_are_serialized_with_calls() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy(&client, "w", "scripted", "object").await;
    for owner in 0..2 {
        let key = key_owned_by(&cluster, owner);
        assert_eq!(run_script(&client, &key, "add sum 5\nset gone x").await, "5\nok");
        let changes = json!([
            { "key": "sum", "value": "40" },
            { "key": "raw", "value": "\\x00\\xff" },
            { "key": "gone" },
        ]);
        assert_eq!(
            edit_rows(&client, &key, changes).await.json(),
            json!({ "changes": 3, "restore_point": null })
        );
        assert_eq!(run_script(&client, &key, "add sum 2\nget gone").await, "42\nnone");
        let rows = get_listing(&client, &format!("rows?key={key}")).await;
        assert_eq!(rows["rows"][0], json!({ "bucket": null, "key": "raw", "value": "\\x00\\xff" }));

        // An edit does not overtake a running call.
        let state = cluster.state(shard_of_str(&key, SHARDS));
        let resume = state.delay_next_write();
        let is_queued = || cluster.server(owner).metrics.queue_depth.get() == 1;
        let (sum, edit_reply, ()) = tokio::join!(
            run_script(&client, &key, "add sum 1"),
            async {
                until("the call is about to write", || state.is_delaying()).await;
                edit_rows(&client, &key, json!([{ "key": "sum", "value": "0" }])).await
            },
            async {
                until("the change waits for its turn", || state.is_delaying() && is_queued()).await;
                let _ = resume.send(());
            }
        );
        assert_eq!((sum.as_str(), edit_reply.status), ("43", 200));
        assert_eq!(run_script(&client, &key, "get sum").await, "0");
    }
    let actions: Vec<String> = cluster.audit().into_iter().map(|entry| entry.what).collect();
    assert_eq!(
        actions.iter().filter(|action| action.starts_with("change 3 row(s) of")).count(),
        2,
        "{actions:?}"
    );

    for invalid in
        [json!([]), json!([{ "key": "a\\b" }]), json!([{ "key": "k".repeat(1_025), "value": "x" }])]
    {
        edit_rows(&client, "a", invalid).await.problem(400, "bad-request", "no");
    }
    assert_eq!(get_listing(&client, "rows?key=a").await["rows"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_object_blocks_only_itself() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "w", "scripted", "object").await;
    let (tenants, state) = (tenants(), cluster.state(ShardId(0)));
    let (slow, other_tenants) = tenants.split_first().unwrap();
    let resume = state.delay_next_write();
    let (first, second, ()) = tokio::join!(
        run_script(&client, slow, "add sum 1"),
        async {
            until("the first call is about to write", || state.is_delaying()).await;
            run_script(&client, slow, "add sum 1").await
        },
        async {
            until("the second call waits for it", || {
                state.is_delaying() && cluster.server(0).metrics.queue_depth.get() == 1
            })
            .await;
            for other in other_tenants {
                assert_eq!(run_script(&client, other, "add sum 1").await, "1");
            }
            let _ = resume.send(());
        }
    );
    assert_eq!((first.as_str(), second.as_str()), ("1", "2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_share_instances_across_shards() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "faulty", "faulty", "object").await;
    for shard in 0..SHARDS {
        let key = (0..).map(|number| format!("k{number}"));
        let key = key.clone().find(|key| shard_of_str(key, SHARDS) == ShardId(shard)).unwrap();
        let info = client.call("faulty", &key, "place", b"").await;
        assert!(info.text().starts_with(&format!("{shard} of {SHARDS} ")), "{}", info.text());
    }
    assert_eq!(cluster.server(0).metrics.instances_created.get(), 1);
    client.admin("DELETE", "/v1/workloads/faulty", b"").await;
    until("the instance is gone with its workload", || cluster.server(0).metrics.instances.get() == 0).await;
}

/// Counts the workload's internal rows whose keys start with the byte `kind`.
fn internal_rows(state: &TestShard, kind: u8) -> usize {
    state.rows("w", &[kind], &[kind + 1]).len()
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_stored_replies_do_not_collide() {
    /// The time allowed for the second call to overtake the first, if it can.
    const OVERTAKE_WINDOW: Duration = Duration::from_millis(200);
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "w", "scripted", "object").await;
    let (tenants, state) = (tenants(), cluster.state(ShardId(0)));
    let call = |key: &str| {
        let (client, key) = (client.clone(), key.to_owned());
        async move { client.call_with("w", &key, "", &[("idempotency-key", "order")], b"add sum 1").await }
    };
    for pair in tenants.as_chunks::<2>().0 {
        let resume = state.delay_next_write();
        let mut calls = JoinSet::new();
        calls.spawn(call(&pair[0]));
        until("the first call has read what there is", || state.is_delaying()).await;
        calls.spawn(call(&pair[1]));
        let early = timeout(OVERTAKE_WINDOW, calls.join_next()).await.ok().flatten();
        let _ = resume.send(());
        let replies = early.into_iter().chain(calls.join_all().await.into_iter().map(Ok));
        for reply in replies {
            assert_eq!(reply.unwrap().text().trim(), "1");
        }
    }
    let stored_count = tenants.len() / 2 * 2;
    // Each reply has a unique number, which is later used to evict it.
    assert_eq!((internal_rows(&state, 2), internal_rows(&state, 3)), (stored_count, stored_count));
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_methods_run_concurrently() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let component = client.upload(&guest("posted")).await;
    let deploy = |scope: &str| {
        let manifest = json!({ "component": component, "state_scope": scope, "read_only": ["get", "note"] });
        let (client, body) = (&client, manifest.to_string().into_bytes());
        async move { client.admin("PUT", "/v1/workloads/w", &body).await.status }
    };
    assert_eq!((deploy("shard").await, deploy("object").await), (400, 200));
    let rejection = client.call("w", "a", "note", b"1").await;
    assert!(rejection.status == 422 && rejection.text().contains("--read-only note"), "{}", rejection.text());
    // Reads are monotonic.
    let add = async {
        for total in 1..=100 {
            assert_eq!(client.call("w", "a", "add", b"1").await.text(), total.to_string());
        }
    };
    let run_reader = |_| async {
        let mut last = 0;
        while last < 100 {
            let total: u64 = client.call("w", "a", "get", b"").await.text().parse().unwrap();
            assert!(total >= last, "{total} after {last}");
            last = total;
        }
    };
    tokio::join!(add, futures::future::join_all((0..6).map(run_reader)));
    assert_eq!(client.call("w", "a", "notes", b"").await.text(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_calls_share_quota() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    let small = json!({ "state_scope": "object", "limits": { "state_bytes": 10_000 } });
    assert_eq!(try_deploy(&client, "w", "scripted", small).await.status, 200);
    let (tenants, state) = (tenants(), cluster.state(ShardId(0)));
    client.call("w", &tenants[0], "", b"set-bytes v 9000\nfail").await;
    let resume = state.delay_next_write();
    let (first, second) = tokio::join!(run_script(&client, &tenants[0], "set-bytes v 9000"), async {
        until("the first call is about to write", || state.is_delaying()).await;
        let second = run_script(&client, &tenants[1], "set-bytes v 9000\nset-bytes v 400").await;
        let _ = resume.send(());
        second
    });
    assert_eq!((first.as_str(), second.as_str()), ("ok", "quota-exceeded\nok"));
    assert_eq!(run_script(&client, &tenants[2], "set-bytes v 400").await, "ok");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_replies_use_no_quota() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let small = json!({ "state_scope": "object", "limits": { "state_bytes": 1_000 } });
    assert_eq!(try_deploy(&client, "w", "scripted", small).await.status, 200);
    let key = &tenants()[0];
    for number in 0..50 {
        let headers = [("idempotency-key", &*number.to_string())];
        assert_eq!(client.call_with("w", key, "", &headers, b"set a 1").await.text(), "ok\n");
    }
    for owner in [1, 0] {
        let output = run_script(&client, key, "set-bytes v 1000\nset-bytes v 900\ndelete v").await;
        assert_eq!(output, "quota-exceeded\nok\nok");
        cluster.hand_over(ShardId(0), owner).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn newly_read_only_method_is_isolated() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    deploy(&client, "w", "scripted", "object").await;
    let (key, state) = (&tenants()[0], cluster.state(ShardId(0)));
    let resume = state.delay_next_write();
    tokio::join!(run_script(&client, key, "set a 1"), async {
        until("the call is about to write", || state.is_delaying()).await;
        let reading = json!({ "state_scope": "object", "read_only": ["get"] });
        assert_eq!(try_deploy(&client, "w", "scripted", reading).await.status, 200);
        assert_ne!(client.call("w", key, "get", b"get a").await.text(), "1\n");
        let _ = resume.send(());
    });
    assert_eq!(client.call("w", key, "get", b"get a").await.text(), "1\n");
}
