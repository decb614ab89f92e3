//! Components that were not written for Shardloom run unchanged. They are examples from published crates,
//! built by `cargo xtask guests`.

use anyhow::{Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// The response of the bindings' examples to any request.
const HELLO: &str = "Hello, WASI!";

/// Deploys a guest as `name`, using the whole path as the key.
fn deploy(cluster: &Cluster, guest: &str, name: &str) -> Result<()> {
    cluster.deploy(guest, name, &["--key-from", "whole-path"])
}

/// Checks that the component gives the expected response through every node.
fn check_response(cluster: &Cluster, path: &str, body: &str, status: u16, text: &str) -> Result<()> {
    for ingress in 0..cluster.size() {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let reply = cluster.request(ingress, method, path).body(body).send()?;
        ensure!(
            (reply.status, reply.text().as_str()) == (status, text),
            "{path} through node {ingress}: {reply:?}"
        );
        ensure!(reply.owner_and_epoch().is_some(), "{path}: the reply has no owner stamp: {reply:?}");
    }
    Ok(())
}

#[test]
fn wstd_server_runs_unchanged() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        deploy(cluster, "foreign-wstd", "server")?;
        check_response(cluster, "/w/server/", "", 200, "Hello, wasi:http/proxy world!\n")?;
        check_response(cluster, "/w/server/echo", "there and back", 200, "there and back")?;
        check_response(cluster, "/w/server/no/such/path", "", 404, "")?;
        for ingress in 0..cluster.size() {
            // After sending the head, the component sleeps and then writes the body.
            let reply = cluster.request(ingress, "GET", "/w/server/wait-body").send()?.ensure_ok()?;
            let text = reply.text();
            ensure!(text.starts_with("slept for ") && text.ends_with(" millis\n"), "{text}");
            let reply = cluster.request(ingress, "GET", "/w/server/stream-body").send()?.ensure_ok()?;
            ensure!(reply.text().lines().count() == 5, "{}", reply.text());

            let request = cluster.request(ingress, "GET", "/w/server/echo-headers").header("x-sent", "1");
            ensure!(request.send()?.header("x-sent") == "1", "the header was not echoed");
            let request = cluster.request(ingress, "GET", "/w/server/response-status");
            let reply = request.header("x-response-status", "418").send()?;
            ensure!(reply.status == 418, "{reply:?}");
            let reply = cluster.request(ingress, "GET", "/w/server/response-fail").send()?;
            ensure!((reply.status, reply.code().as_str()) == (502, "no-response"), "{reply:?}");
        }
        Ok(())
    });
}

#[test]
fn wasi_binding_examples_run_unchanged() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        for (guest, name) in [("foreign-wasip2", "old"), ("foreign-wasip3", "new")] {
            deploy(cluster, guest, name)?;
            for path in ["", "a", "b/c?d"] {
                check_response(cluster, &format!("/w/{name}/{path}"), "", 200, HELLO)?;
                check_response(cluster, &format!("/w/{name}/{path}"), "unread", 200, HELLO)?;
            }
        }
        Ok(())
    });
}
