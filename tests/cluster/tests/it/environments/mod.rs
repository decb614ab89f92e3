//! Environments, with the guest `linked` as every class.

mod generated;

use anyhow::{Result, ensure};
use serde_json::json;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::{Reply, call_path};
use shardloom_harness::{ClusterOptions, artefacts};

use crate::backup::check_cli_fails;

fn with_nodes(nodes: usize, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(ClusterOptions::new(nodes).map(|options| ClusterOptions { shards: 4, ..options }), test);
}

fn deploy_class(cluster: &Cluster, name: &str, flags: &[&str]) -> Result<()> {
    cluster.deploy(
        "linked",
        name,
        &[&["--state-scope=object", &format!("--config=NAME={name}")], flags].concat(),
    )
}

fn set_secret(cluster: &Cluster, workload: &str, value: &str) -> Result<()> {
    let request = cluster.admin(0, "POST", &format!("/v1/workloads/{workload}/secrets"));
    request.json(&json!({ "set": { "SECRET": value } })).send()?.ensure_ok().map(drop)
}

fn call(cluster: &Cluster, workload: &str, method: &str, body: &str) -> Result<Reply> {
    cluster.admin(0, "POST", &call_path(workload, "a", method)).body(body).send()
}

#[test]
fn staging_reaches_production_only_through_a_link() {
    with_nodes(1, |cluster| {
        deploy_class(cluster, "billing", &[])?;
        deploy_class(cluster, "tracker", &["--grant=call:billing"])?;
        deploy_class(cluster, "tracker@staging", &["--grant=call:billing@staging"])?;
        for (name, reason) in [("billing", "not found"), ("billing@default", "cannot name an environment")] {
            let reply = call(cluster, "tracker@staging", "send", &format!("{name} a 1"))?;
            ensure!(reply.status == 422 && reply.text().contains(reason), "{}", reply.text());
        }
        let file = artefacts::guest("linked")?.display().to_string();
        let crossing = ["deploy", &file, "--name=tracker@staging", "--grant=call:billing"];
        check_cli_fails(cluster, &crossing, "add --link billing=billing")?;

        deploy_class(cluster, "tracker@staging", &["--grant=call:billing", "--link=billing=billing"])?;
        let details = cluster.cli(&["workloads", "tracker@staging"])?;
        ensure!(details.contains("billing=billing"), "{details}");
        call(cluster, "tracker@staging", "send", "billing a 2")?.ensure_ok()?;
        cluster.wait("the message", generated::WAIT_TIMEOUT, |cluster| {
            let visits = call(cluster, "billing", "visits", "")?.text();
            ensure!(visits == "2 message tracker@staging a\n", "{visits}");
            Ok(())
        })
    });
}

#[test]
fn operations_keep_environments_apart() {
    with_nodes(1, |cluster| {
        for name in ["tracker", "tracker@staging"] {
            deploy_class(cluster, name, &["--callers=token", "--link=other=billing@sandbox"])?;
            call(cluster, name, "visit", name)?.ensure_ok()?;
        }
        let create = ["token", "create", "--role=deployer", "--name=ci", "--workload=tracker*@staging"];
        let token = cluster.cli(&create)?.trim().to_owned();
        for (name, status) in [("tracker@staging", 200), ("tracker%40staging", 200), ("tracker", 403)] {
            for (method, path) in
                [("GET", format!("/v1/workloads/{name}")), ("POST", format!("/v1/call/{name}/a?method=who"))]
            {
                let reply = cluster.request(0, method, &path).token(&token).send()?;
                ensure!(reply.status == status, "{path}: {}", reply.text());
            }
        }
        let metrics = cluster.admin(0, "GET", "/metrics").send()?.text();
        ensure!(metrics.contains(r#"workload="tracker@staging""#));

        let directory = tempfile::tempdir()?;
        let backup = directory.path().join("backup").display().to_string();
        cluster.cli(&["backup", &backup])?;
        cluster.cli(&["undeploy", "tracker@staging", "--delete-state", "--yes"])?;
        ensure!(call(cluster, "tracker", "visit", "later")?.status == 200);
        cluster.cli(&["restore", &backup, "--workload=tracker@staging", "--yes"])?;
        let visits = |name| anyhow::Ok(call(cluster, name, "visits", "")?.ensure_ok()?.text());
        ensure!(
            matches!(Vec::from_iter(visits("tracker@staging")?.lines())[..], [only] if only.starts_with("tracker@staging "))
        );
        ensure!(visits("tracker")?.lines().count() == 2);
        let details = cluster.cli(&["workloads", "tracker@staging"])?;
        ensure!(details.contains("other=billing@sandbox"), "{details}");
        Ok(())
    });
}

#[test]
fn durable_objects_get_the_secrets_of_their_own_worker() {
    with_nodes(1, |cluster| {
        for suffix in ["", "@staging"] {
            let (worker, objects) = (format!("site{suffix}"), format!("site-objects{suffix}"));
            deploy_class(cluster, &objects, &["--config=SHARDLOOM_CLASSES=Room"])?;
            cluster.deploy("gateway", &worker, &["--key-from=none", &format!("--grant=invoke:{objects}")])?;
            set_secret(cluster, &worker, &worker)?;
            let identity = call(cluster, &objects, "who", "")?.text();
            ensure!(identity.starts_with(&format!("{objects} {worker} site-objects ")), "{identity}");
        }
        Ok(())
    });
}

#[test]
fn http_component_sees_its_path_without_the_environment() {
    with_nodes(1, |cluster| {
        cluster.deploy("web-faulty", "web@staging", &["--key-from=path:1", "--callers=token"])?;
        cluster.deploy("gateway", "site@staging", &["--key-from=none", "--grant=invoke:web@staging"])?;
        let get = |path| cluster.request(0, "GET", path).header("x-user", "ada").send();
        let seen = get("/w/site%40staging/w/web/seen")?.ensure_ok()?.text();
        for line in ["x-forwarded-prefix: /w/web\n", "shardloom-caller: gateway:site/ada\n"] {
            ensure!(seen.contains(line), "{seen}");
        }
        ensure!(get("/w/site@staging/w/web@staging/seen")?.status == 403);
        Ok(())
    });
}
