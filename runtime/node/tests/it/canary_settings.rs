//! Every setting that applies to a call comes from the version that runs on the key's shard.

use serde_json::{Value, json};
use shardloom_protocol::workload::{HttpSpec, WorkloadSpec};
use shardloom_sharding::key::shard_of_str;

use crate::client::{Client, Reply};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster};

/// Two versions that differ in one setting. `NAME` in a manifest or a probe stands for the workload's name.
struct SettingCase {
    without: Value,
    with: Value,
    effect: SettingEffect,
}

enum SettingEffect {
    /// The reply to the probe contains the marker only if the version `with` served it.
    Visible(Probe, &'static str),
    /// The setting belongs to the whole workload, so a canary must not change it.
    Rejected,
}

struct Probe {
    method: &'static str,
    path: String,
    headers: Vec<(&'static str, &'static str)>,
    body: &'static str,
}

fn call(method: &str, body: &'static str) -> Probe {
    Probe { method: "POST", path: format!("/v1/call/NAME/KEY?method={method}"), headers: Vec::new(), body }
}

fn get(path: &str, headers: &[(&'static str, &'static str)]) -> Probe {
    Probe { method: "GET", path: format!("{path}?key=KEY"), headers: headers.to_vec(), body: "" }
}

fn case(base: &Value, setting: &Value, effect: SettingEffect) -> SettingCase {
    let mut with = base.clone();
    with.as_object_mut().unwrap().extend(setting.as_object().unwrap().clone());
    SettingCase { without: base.clone(), with, effect }
}

/// Returns the case of a field that a manifest must state, because it would otherwise keep its current value.
fn inherited(base: &Value, field: &str, default: Value, other: Value) -> SettingCase {
    let mut without = base.clone();
    without[field] = default;
    case(&without, &json!({ field: other }), SettingEffect::Rejected)
}

/// Lists one case per field. Fails to compile if the struct has a field that is not listed.
macro_rules! cases {
    ($struct:ident { $($field:ident: $case:expr,)* } $(except $($nested:ident),+)?) => {{
        let _ = |$struct { $($field: _,)* $($($nested: _),+)? }: $struct| ();
        vec![$((stringify!($field), $case)),*]
    }};
}

async fn all_cases(client: &Client) -> Vec<(&'static str, SettingCase)> {
    use SettingEffect::{Rejected, Visible};
    let upload = async |name| client.upload(&guest(name)).await;
    let faulty = json!({ "component": upload("faulty").await });
    let posted_manifest = json!({ "component": upload("posted").await, "state_scope": "object" });
    let room = json!({ "component": upload("room").await, "state_scope": "object" });
    let web = json!({ "component": upload("web-faulty").await, "http": { "key_from": "query:key" } });
    let http = |field: &str, value: &str| {
        let mut setting = json!({ "http": web["http"] });
        setting["http"][field] = value.into();
        setting
    };
    let function = upload("by-tenant").await;
    assert_eq!(client.admin("PUT", "/v1/pools/other", br#"{"shard_count": 2}"#).await.status, 200);
    let handshake = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("origin", "https://page.example"),
    ];
    let mut cases = cases!(WorkloadSpec {
        component:
            case(&faulty, &json!({ "component": posted_manifest["component"] }), Visible(call("ok", ""), "no method")),
        shard_function: inherited(&faulty, "shard_function", Value::Null, json!(function)),
        pools: inherited(&faulty, "pools", json!({}), json!({ "pool": "other" })),
        config: case(&faulty, &json!({ "config": { "word": "loud" } }), Visible(call("config", ""), "loud")),
        limits: case(
            &faulty,
            &json!({ "limits": { "reply_bytes": 4 } }),
            Visible(call("ok", "a long reply"), "guest-limit"),
        ),
        grants: case(
            &posted_manifest,
            &json!({ "grants": ["call:other"] }),
            Visible(call("send", "other k note 1"), r#"workload \"other\" not found"#),
        ),
        state_scope: inherited(&faulty, "state_scope", json!("shard"), json!("object")),
        read_only: case(&posted_manifest, &json!({ "read_only": ["add"] }), Visible(call("add", "1"), "\"executed\"")),
        callers: inherited(&faulty, "callers", json!("open"), json!("token")),
        key_limits: inherited(&faulty, "key_limits", json!([]), json!(["*=1/min"])),
        timeout_ms: case(
            &json!({ "component": faulty["component"], "limits": { "deadline_ms": 10_000 } }),
            &json!({ "timeout_ms": 1 }),
            Visible(call("slow", ""), "\"executed\""),
        ),
        hosts: case(
            &web,
            &json!({ "hosts": ["NAME.example"] }),
            Visible(get("/seen", &[("host", "NAME.example")]), "status=200"),
        ),
        host_only: inherited(&faulty, "host_only", json!([]), json!(["ok"])),
        resident: case(&room, &json!({ "resident": true }), Visible(call("memory", ""), "resident=true")),
        interrupting: case(&room, &json!({ "interrupting": ["stop"] }), Visible(call("stop", "deny"), "denied")),
        history_seconds: inherited(&room, "history_seconds", json!(0), json!(60)),
        origins: SettingCase {
            without: case(&web, &json!({ "origins": ["https://page.example"] }), Rejected).with,
            with: web.clone(),
            effect: Visible(get("/w/NAME/seen", &handshake), "origin is not allowed"),
        },
    } except http, stated_host_only, links);
    cases.extend(cases!(HttpSpec {
        key_from: case(&web, &http("key_from", "query:other"), Rejected),
        reuse: case(&web, &http("reuse", "always"), Visible(get("/w/NAME/count", &[]), "body=2")),
        bodies: case(
            &web,
            &http("bodies", "streamed"),
            Visible(get("/w/NAME/seen", &[("idempotency-key", "once")]), "streams its responses"),
        ),
    }));
    cases
}

async fn deploy(client: &Client, name: &str, manifest: &Value) -> Reply {
    let manifest = manifest.to_string().replace("NAME", name);
    client.admin("PUT", &format!("/v1/workloads/{name}"), manifest.as_bytes()).await
}

/// Sends the probe twice, because some settings only show in the second reply, and returns that reply.
async fn observe(client: &Client, name: &str, key: &str, probe: &Probe) -> String {
    let path = probe.path.replace("NAME", name).replace("KEY", key);
    let values: Vec<String> = probe.headers.iter().map(|(_, value)| value.replace("NAME", name)).collect();
    let headers: Vec<_> =
        probe.headers.iter().zip(&values).map(|((name, _), value)| (*name, &**value)).collect();
    client.send(probe.method, &path, &headers, probe.body.as_bytes()).await;
    let reply = client.send(probe.method, &path, &headers, probe.body.as_bytes()).await;
    format!("status={} body={}", reply.status, reply.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_uses_its_own_settings() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    let mut failures = Vec::new();
    for (field, SettingCase { without, with, effect }) in all_cases(&client).await {
        for canary_has_it in [true, false] {
            let name = format!("{}-{canary_has_it}", field.replace('_', "-"));
            let (current, mut canary) =
                if canary_has_it { (&without, with.clone()) } else { (&with, without.clone()) };
            canary["canary"] = "50%".into();
            let reply = deploy(&client, &name, current).await;
            assert_eq!(reply.status, 200, "{name}: {}", reply.text());
            let reply = deploy(&client, &name, &canary).await;
            let SettingEffect::Visible(probe, marker) = &effect else {
                reply.problem(409, "refused", "no");
                continue;
            };
            assert_eq!(reply.status, 200, "{name}: {}", reply.text());

            let shards = cluster.view(0).workloads[&name].canary.clone().unwrap().shards;
            for (on_canary, owner) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
                let is_match = |key: &String| {
                    let shard = shard_of_str(key, SHARDS);
                    shards.contains(&shard) == on_canary && shard.index() % 2 == owner
                };
                let key = (0..1_000).map(|number| format!("k{number}")).find(is_match).unwrap();
                let observation = observe(&client, &name, &key, probe).await;
                if observation.contains(marker) != (on_canary == canary_has_it) {
                    failures.push(format!("{name}, on canary: {on_canary}, node {owner}: {observation}"));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}
