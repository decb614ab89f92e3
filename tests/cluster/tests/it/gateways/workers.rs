//! The rules for a Worker and its Durable Objects. The node recognises them by their names and configuration.

use anyhow::ensure;
use serde_json::json;
use shardloom_harness::http::call_path;

use super::{assert_problem, deploy_gateway, with_gateway};
use crate::backup::check_cli_fails;

const OBJECTS: &str = "site-objects";
/// The key of the name `lobby` of the class `Room`.
const KEY: &str = "Room/d4bd0706ef6d56dfd51913e471d7c975dbef7465d3f7c8e20acb5c478dfe12da";

#[test]
fn objects_share_the_secrets_of_their_worker() {
    with_gateway(1, &[], |cluster| {
        cluster.deploy("faulty", OBJECTS, &["--callers=token", "--config=SHARDLOOM_CLASSES=Room"])?;
        let change = |name: &str, change| {
            cluster
                .admin(0, "POST", &format!("/v1/workloads/{name}/secrets"))
                .json(&change)
                .send()?
                .ensure_ok()
        };
        let config =
            || anyhow::Ok(cluster.admin(0, "POST", &call_path(OBJECTS, KEY, "config")).send()?.text());
        change("site", json!({ "set": { "TOKEN": "first" } }))?;
        ensure!(
            !config()?.contains("TOKEN"),
            "a secret has reached a workload that the gateway does not call"
        );

        deploy_gateway(cluster, &[&format!("--grant=invoke:{OBJECTS}")])?;
        ensure!(config()?.contains("TOKEN=first"));
        change(OBJECTS, json!({ "set": { "TOKEN": "second" } }))?;
        ensure!(config()?.contains("TOKEN=second"));
        change("site", json!({ "set": { "TOKEN": "third" } }))?;
        cluster.cli(&["undeploy", "site"])?;
        ensure!(config()?.contains("TOKEN=third"));
        Ok(())
    });
}

#[test]
fn node_sets_the_client_address() {
    with_gateway(1, &[], |cluster| {
        cluster.deploy("web-faulty", "web", &["--key-from=path:1", "--callers=token"])?;
        deploy_gateway(cluster, &["--grant=invoke:web"])?;
        let request = cluster.request(0, "GET", "/w/site/w/web/seen");
        let request = request.header("cf-connecting-ip", "203.0.113.7").header("cf-ipcountry", "NZ");
        let seen = request.send()?.ensure_ok()?.text();
        let headers = Vec::from_iter(seen.lines().filter(|line| line.contains("cf-")));
        ensure!(
            matches!(headers[..], [line] if line.contains("cf-connecting-ip") && line.contains("127.0.0.1")),
            "{seen}"
        );
        Ok(())
    });
}

#[test]
fn node_keeps_the_classes_and_checks_keys() {
    with_gateway(1, &[], |cluster| {
        cluster.deploy("sql", OBJECTS, &["--state-scope=object", "--config=SHARDLOOM_CLASSES=Room"])?;
        let post = |path: &str, body| {
            cluster.admin(0, "POST", &format!("/v1/workloads/{OBJECTS}/{path}")).json(&body).send()
        };
        let write =
            |key| post("sql", json!({ "key": key, "statement": "CREATE TABLE notes (text)", "write": true }));
        assert_problem(&write("Room/lobby")?, 400, "no", "not the key of a Durable Object");
        write(KEY)?.ensure_ok()?;
        let edit = json!({ "key": KEY, "changes": [{ "key": "a", "value": "b" }] });
        assert_problem(&post("rows", edit)?, 400, "no", "not the program's storage");

        cluster.cli(&["undeploy", OBJECTS])?;
        let file = shardloom_harness::artefacts::guest("sql")?;
        let renamed =
            ["deploy", &file.to_string_lossy(), "--name", OBJECTS, "--config=SHARDLOOM_CLASSES=Hall"];
        check_cli_fails(cluster, &renamed, "would lose the class Room")
    });
}
