//! Releases of an application: a gateway with classes behind it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::client::{Reply, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::TestCluster;
use crate::wait::until;

struct App {
    cluster: TestCluster,
    components: BTreeMap<&'static str, String>,
}

impl App {
    async fn start(nodes: usize, other_guests: &[&'static str]) -> App {
        let (cluster, mut components) = (TestCluster::start(nodes).await, BTreeMap::new());
        for name in ["gateway", "faulty"].iter().chain(other_guests) {
            components.insert(*name, cluster.client(0).upload(&guest(name)).await);
        }
        App { cluster, components }
    }

    /// Returns a release in which each class, and the gateway `app`, has a word in its configuration.
    fn release(&self, gateway_word: &str, classes: &[(&str, &str)]) -> Value {
        let grants = Vec::from_iter(classes.iter().map(|(name, _)| format!("invoke:{name}")));
        let mut workloads = json!({ "app": {
            "component": self.components["gateway"],
            "http": { "key_from": "none" },
            "grants": grants,
            "config": { "word": gateway_word },
        } });
        for (name, word) in classes {
            workloads[name] = json!({ "component": self.components["faulty"], "callers": "named-token", "state_scope": "object", "config": { "word": word } });
        }
        json!({ "workloads": workloads })
    }

    async fn put(&self, node: usize, release: &Value) -> Reply {
        self.cluster.client(node).admin("PUT", "/v1/applications/app", release.to_string().as_bytes()).await
    }

    async fn deploy(&self, release: &Value) -> Value {
        success(&self.put(0, release).await)
    }

    async fn post(&self, action: &str) -> Reply {
        self.cluster.client(0).admin("POST", &format!("/v1/applications/app/{action}"), b"").await
    }

    async fn show(&self) -> Value {
        success(&self.cluster.client(0).admin("GET", "/v1/applications/app", b"").await)
    }

    /// Returns the word of each workload's current version.
    fn words(&self, node: usize) -> String {
        let view = self.cluster.view(node);
        let words = view.workloads.iter().map(|(name, one)| format!("{name}={}", one.spec.config["word"]));
        Vec::from_iter(words).join(" ")
    }

    /// Calls a class through the gateway.
    async fn call(&self, node: usize, class: &str, key: &str, method: &str, body: &str) -> Reply {
        let path = format!("/w/app/v1/call/{class}/{key}?method={method}");
        self.cluster.client(node).send("POST", &path, &[], body.as_bytes()).await
    }
}

#[track_caller]
fn success(reply: &Reply) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

#[track_caller]
fn assert_refused(reply: &Reply, code: &str, detail: &str) {
    let problem = reply.json();
    assert!(
        problem["code"] == code && reply.text().contains(detail) && problem["executed"] == "no",
        "{problem}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn one_entry_deploys_and_one_rolls_back() {
    let app = App::start(3, &[]).await;
    app.deploy(&app.release("1", &[("a", "1"), ("b", "1")])).await;
    assert_refused(&app.post("rollback").await, "refused", "no release before release 1");
    let untouched = app.cluster.view(0).workloads["b"].activation;
    let mut second = app.release("2", &[("a", "2"), ("b", "1")]);
    second["commit"] = "1a2b3c4".into();
    let reply = app.deploy(&second).await;
    let results = reply["workloads"].as_array().unwrap().iter();
    let results = Vec::from_iter(results.map(|one| json!([one["name"], one["version"], one["unchanged"]])));
    assert_eq!(json!(results), json!([["a", 2, false], ["b", 1, true], ["app", 2, false]]));
    let view = app.cluster.view(2);
    assert_eq!(view.workloads["a"].activation, view.workloads["app"].activation);
    assert_eq!(view.workloads["b"].activation, untouched);

    let again = app.deploy(&second).await;
    assert_eq!((&again["release"], &again["unchanged"]), (&json!(2), &json!(true)));
    let listed = &app.show().await["releases"][1];
    let author = app.cluster.audit().last().unwrap().by.to_string();
    assert!(
        listed["commit"] == "1a2b3c4" && listed["author"] == author && listed["deployed_unix_ms"].is_u64(),
        "{listed}"
    );

    assert_refused(&app.post("rollback?expect=1").await, "refused", "now runs release 2");
    assert_eq!(success(&app.post("rollback?expect=2").await)["release"], 1);
    for node in 0..3 {
        assert_eq!(app.words(node), "a=1 app=1 b=1");
    }
    success(&app.post("rollback?release=2").await);
    assert_eq!(app.words(1), "a=2 app=2 b=1");

    success(&app.cluster.client(0).admin("POST", "/v1/workloads/a/rollback", b"").await);
    assert_eq!(app.show().await["modified"], json!(["a"]));
    success(&app.post("rollback?release=2").await);
    assert_eq!(app.show().await["modified"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_of_any_workload_changes_nothing() {
    let app = App::start(1, &[]).await;
    app.deploy(&app.release("1", &[("a", "1"), ("b", "1")])).await;
    let next = app.release("2", &[("a", "2"), ("b", "2"), ("c", "2")]);
    for name in ["a", "app", "b", "c"] {
        let mut broken = next.clone();
        broken["workloads"][name]["component"] = "07".repeat(32).into();
        assert_refused(&app.put(0, &broken).await, "bad-request", name);
    }
    let client = app.cluster.client(0);
    let token = json!({ "name": "ci", "role": "deployer", "workloads": ["app", "a", "b"] }).to_string();
    let token = client.admin("POST", "/v1/admin/access", token.as_bytes()).await.json();
    let header = format!("Bearer {}", token["token"].as_str().unwrap());
    let reply = client
        .send("PUT", "/v1/applications/app", &[("authorization", &header)], next.to_string().as_bytes())
        .await;
    assert_refused(&reply, "forbidden", "the workload c");
    assert_eq!(app.words(0), "a=1 app=1 b=1");
    assert_eq!(app.show().await["release"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_deploys_do_not_mix() {
    let app = App::start(2, &[]).await;
    app.deploy(&app.release("1", &[("a", "1"), ("b", "1")])).await;
    // The second node bases its deploy on release 1, and finds `a` unchanged.
    app.cluster.set_lagging(&[1]);
    let [first, second] =
        [("2", "2", "1"), ("3", "1", "3")].map(|(word, a, b)| app.release(word, &[("a", a), ("b", b)]));
    let deploy_second = async {
        until("the first deploy is applied", || app.words(0) == "a=2 app=2 b=1").await;
        app.put(1, &second).await
    };
    let catch_up = async {
        until("a deploy is rejected", || app.cluster.audit().iter().any(|entry| entry.outcome.is_err()))
            .await;
        app.cluster.set_lagging(&[]);
    };
    let (_, reply, ()) = tokio::join!(app.deploy(&first), deploy_second, catch_up);
    assert_refused(&reply, "deploy-conflict", "concurrently");
    until("both nodes run the first deploy", || (0..2).all(|node| app.words(node) == "a=2 app=2 b=1")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn added_removed_and_renamed_classes_keep_their_state() {
    let app = App::start(1, &[]).await;
    app.deploy(&app.release("1", &[("a", "1"), ("old", "1")])).await;
    assert_eq!(app.call(0, "old", "k", "write-blindly", "kept").await.status, 200);
    let written = app.call(0, "old", "k", "written", "").await.text().to_owned();
    assert_ne!(written, app.call(0, "old", "other", "written", "").await.text());

    let renamed = app.deploy(&app.release("2", &[("a", "1"), ("new", "2")])).await;
    assert!(renamed.to_string().contains("can no longer call old"), "{renamed}");
    assert!(!renamed.to_string().contains("cannot call new"), "{renamed}");
    assert_eq!(app.show().await["former_workloads"], json!(["old"]));
    assert_eq!(app.call(0, "old", "k", "written", "").await.status, 403);
    assert_eq!(app.call(0, "new", "k", "write-blindly", "kept").await.status, 200);

    assert!(
        success(&app.post("rollback").await)["notes"][0].as_str().unwrap().starts_with("new is not part")
    );
    assert_eq!(app.call(0, "old", "k", "written", "").await.text(), written);
    success(&app.post("rollback?release=2").await);
    assert_eq!(app.call(0, "new", "k", "written", "").await.text(), written);

    success(&app.cluster.client(0).admin("DELETE", "/v1/workloads/old", b"").await);
    assert_eq!(app.show().await["releases"][0]["available"], false);
    assert_refused(&app.post("rollback").await, "refused", "version 1 of old");
    assert_eq!(app.words(0), "a=1 app=2 new=2");
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_across_a_migration_keeps_its_rows() {
    let app = App::start(1, &["sql"]).await;
    let mut release = app.release("1", &[("db", "1")]);
    release["workloads"]["db"]["component"] = app.components["sql"].as_str().into();
    release["workloads"]["db"]["config"]["migration.1"] = "CREATE TABLE t(a)".into();
    app.deploy(&release).await;
    release["workloads"]["db"]["config"]["migration.2"] = "ALTER TABLE t ADD b".into();
    app.deploy(&release).await;
    app.cluster.load_sqlite(0).await;
    let run = async |sql: &str| success(&app.call(0, "db", "k", "run", &json!([sql]).to_string()).await);
    run("INSERT INTO t VALUES (1, 2)").await;
    success(&app.post("rollback").await);
    run("INSERT INTO t(a) VALUES (3)").await;
    success(&app.post("rollback?release=2").await);
    assert_eq!(run("SELECT a, b FROM t").await[0]["rows"], json!([[1, 2], [3, null]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn previous_gateway_calls_the_new_classes() {
    let app = App::start(2, &[]).await;
    app.deploy(&app.release("1", &[("a", "1"), ("b", "1")])).await;
    let key = key_owned_by(&app.cluster, 0);
    app.cluster.set_lagging(&[1]);
    let call_through_old_gateway = async {
        until("the release is applied", || app.words(0) == "a=2 app=2 b=1").await;
        assert_eq!(app.words(1), "a=1 app=1 b=1");
        let replies = [app.call(1, "a", &key, "config", "").await, app.call(1, "b", &key, "ok", "").await];
        app.cluster.set_lagging(&[]);
        replies
    };
    let next = app.release("2", &[("a", "2")]);
    let (_, [kept, removed]) = tokio::join!(app.deploy(&next), call_through_old_gateway);
    assert!(kept.text().contains("word=2"), "{}", kept.text());
    assert_refused(&removed, "forbidden", "invoke:b");
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_runs_changed_classes_and_holds_the_gateway() {
    let app = App::start(1, &[]).await;
    app.deploy(&app.release("1", &[("a", "1"), ("b", "1"), ("c", "1")])).await;
    let plain = app.release("2", &[("a", "2"), ("b", "2"), ("c", "1"), ("d", "2")]);
    let mut canary = plain.clone();
    canary["canary"] = "50%".into();
    app.deploy(&canary).await;
    assert_eq!(app.deploy(&canary).await["unchanged"], true);
    assert_eq!(app.words(0), "a=1 app=1 b=1 c=1 d=2");
    let mut new_keys = 0;
    for key in (0..20).map(|key| key.to_string()) {
        let [a, b] = [app.call(0, "a", &key, "config", "").await, app.call(0, "b", &key, "config", "").await];
        assert_eq!(a.text(), b.text(), "both classes have the same canary shards");
        new_keys += usize::from(a.text().contains("word=2"));
    }
    assert!((1..20).contains(&new_keys), "{new_keys}");
    assert_eq!(app.call(0, "d", "k", "ok", "").await.status, 403);
    assert_refused(&app.put(0, &plain).await, "refused", "release 2 of app is still a canary");

    assert_eq!(success(&app.post("rollback").await)["canary"], 2);
    assert!(app.cluster.view(0).workloads.values().all(|workload| workload.canary.is_none()));
    assert_refused(&app.post("promote").await, "refused", "no canary release");
    app.deploy(&canary).await;
    assert_eq!(success(&app.post("promote?expect=3").await)["release"], 3);
    assert_eq!(app.words(0), "a=2 app=2 b=2 c=1 d=2");
    assert_eq!(success(&app.post("rollback").await)["release"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn separately_deployed_application_can_be_rolled_back_after_its_first_release() {
    let app = App::start(1, &[]).await;
    for (name, manifest) in app.release("1", &[("a", "1")])["workloads"].as_object().unwrap() {
        let path = format!("/v1/workloads/{name}");
        success(&app.cluster.client(0).admin("PUT", &path, manifest.to_string().as_bytes()).await);
    }
    assert_eq!(app.deploy(&app.release("2", &[("a", "2")])).await["release"], 2);
    success(&app.post("rollback").await);
    assert_eq!(app.words(0), "a=1 app=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn release_and_rollback_guard_state_and_hosts() {
    let app = App::start(1, &["by-tenant"]).await;
    app.deploy(&app.release("1", &[("a", "1"), ("b", "1")])).await;
    let mut next = app.release("2", &[("a", "2"), ("b", "2")]);
    next["workloads"]["app"]["hosts"] = json!(["app.test"]);
    next["workloads"]["a"]["shard_function"] = app.components["by-tenant"].as_str().into();
    app.deploy(&next).await;
    assert_refused(&app.post("rollback").await, "needs-force", "would stop serving app.test");

    for key in 0..8 {
        let path = format!("/v1/call/a/acme:{key}?method=write-blindly");
        assert_eq!(app.cluster.client(0).admin("POST", &path, b"x").await.status, 200);
    }
    assert_refused(&app.post("rollback?force=true").await, "refused", "would move");
    assert_eq!(app.words(0), "a=2 app=2 b=2");
    assert!(app.cluster.view(0).movable.is_empty());
}
