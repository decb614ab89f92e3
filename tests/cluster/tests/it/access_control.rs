//! Access control for workloads, and the scope of API tokens.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::Reply;
use shardloom_harness::{ClusterOptions, artefacts};

/// Timeout for timers and messages on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn options() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 8, ..ClusterOptions::new(1)? })
}

fn check_rejected(reply: &Reply, status: u16, code: &str) -> Result<()> {
    ensure!((reply.status, &*reply.code()) == (status, code), "{} {}", reply.status, reply.text());
    Ok(())
}

fn wait_for_total(cluster: &Cluster, workload: &str, key: &str, total: &str) -> Result<()> {
    cluster.wait(&format!("{workload} to have {total}"), WAIT_TIMEOUT, |cluster| {
        let actual = cluster.call(0, workload, key, "get", b"")?.ensure_ok()?.text();
        ensure!(actual == total, "{actual}");
        Ok(())
    })
}

#[test]
fn host_only_methods_reject_clients() {
    with_cluster(options(), |cluster| {
        let object_scope = ["--state-scope", "object"];
        cluster.deploy("posted", "accounts", &object_scope)?;
        // A client message that was sent before the method became host-only.
        cluster.cli(&["pause", "accounts"])?;
        let send = |cluster: &Cluster| {
            cluster.request(0, "POST", "/v1/send/accounts/ada?method=add").body("1000").send()
        };
        ensure!(send(cluster)?.status == 202);
        let host_only = [&object_scope[..], &["--host-only", "add"]].concat();
        cluster.deploy("posted", "accounts", &host_only)?;
        cluster.deploy("timed", "seats", &host_only)?;

        check_rejected(&send(cluster)?, 403, "forbidden")?;
        for workload in ["accounts", "seats"] {
            check_rejected(&cluster.call(0, workload, "ada", "add", b"1000")?, 403, "forbidden")?;
            let by_admin = cluster.admin(0, "POST", &format!("/v1/call/{workload}/ada?method=add"));
            check_rejected(&by_admin.body("1000").send()?, 403, "forbidden")?;
        }
        cluster.cli(&["resume", "accounts"])?;
        cluster.call(0, "accounts", "bob", "pay", b"ada 5")?.ensure_ok()?;
        cluster.call(0, "seats", "ada", "set", b"release +10 add 3")?.ensure_ok()?;
        wait_for_total(cluster, "accounts", "ada", "5")?;
        wait_for_total(cluster, "seats", "ada", "3")?;
        let dead_letters = cluster.cli(&["messages", "accounts", "--dead-letters"])?;
        ensure!(dead_letters.contains("1000") && dead_letters.contains("--host-only"), "{dead_letters}");
        ensure!(cluster.cli(&["workloads", "seats"])?.contains("--host-only 'add'"));
        Ok(())
    });
}

#[test]
fn unauthorized_response_points_to_login() {
    with_cluster(options(), |cluster| {
        let flags = [
            "--key-from",
            "path:1",
            "--callers",
            "jwt:https://login.example#shop",
            "--origin",
            "https://app.example",
        ];
        cluster.deploy("web-kv", "shop", &flags)?;
        let reply =
            cluster.request(0, "GET", "/w/shop/mcp").header("origin", "https://app.example").send()?;
        check_rejected(&reply, 401, "unauthenticated")?;
        let challenge = reply.header("www-authenticate");
        let metadata_url = challenge
            .split("resource_metadata=\"")
            .nth(1)
            .context("the challenge has no metadata URL")?
            .trim_end_matches('"');
        let well_known = cluster.url(0, "/.well-known/oauth-protected-resource/w/shop/mcp");
        ensure!(metadata_url == well_known, "{challenge}");
        ensure!(reply.header("access-control-allow-origin") == "https://app.example", "{reply:?}");
        ensure!(reply.header("access-control-expose-headers").contains("www-authenticate"), "{reply:?}");

        let path =
            metadata_url.strip_prefix(&cluster.url(0, "")).context("the metadata URL is not on this node")?;
        let login: Value = cluster.request(0, "GET", path).send()?.ensure_ok()?.json()?;
        ensure!(login["resource"] == cluster.url(0, "/w/shop/mcp"), "{login}");
        ensure!(login["authorization_servers"][0] == "https://login.example", "{login}");
        Ok(())
    });
}

/// Lifetime of the token that tails the log. It must outlast the start of the request.
const TOKEN_TTL: &str = "20s";

#[test]
fn tokens_enforce_workload_scope_and_expiry() {
    with_cluster(options(), |cluster| {
        cluster.deploy("log", "bank", &[])?;
        cluster.deploy("log", "shop", &[])?;
        let create = |name, limits: &[&str]| {
            let args =
                [&["token", "create", "--role", "deployer", "--name", name, "--workload", "shop"], limits]
                    .concat();
            anyhow::Ok(cluster.cli(&args)?.trim().to_owned())
        };
        let token = create("ci", &["--workload", "preview-*", "--expires-in", "90d"])?;
        let listing = cluster.cli(&["token", "list"])?;
        let row = listing.lines().find(|row| row.starts_with("ci ")).context("the token is not listed")?;
        ensure!(row.contains("preview-* shop") && row.trim_end().ends_with('Z'), "{row}");

        let run_as_ci = |args: &[&str]| -> Result<String> {
            let output = cluster.cli_command(args)?.env("SHARDLOOM_ADMIN_TOKEN", &token).output()?;
            let text = [output.stdout, output.stderr].concat();
            Ok(format!("{} {}", output.status.code().unwrap_or(-1), String::from_utf8_lossy(&text)))
        };
        let guest = artefacts::guest("log")?.display().to_string();
        let deploy_output = run_as_ci(&["deploy", &guest, "--name", "preview-1"])?;
        ensure!(deploy_output.starts_with("0 "), "{deploy_output}");
        for forbidden in [
            &["undeploy", "bank"][..],
            &["status"],
            &["deploy", &guest, "--name", "shop", "--require-label", "a=b"],
        ] {
            let rejection = run_as_ci(forbidden)?;
            ensure!(
                rejection.contains("the token ci is limited to preview-*, shop,"),
                "{forbidden:?}: {rejection}"
            );
        }
        let brief = create("brief", &["--expires-in", TOKEN_TTL])?;
        let started = Instant::now();
        let follow = cluster.request(0, "GET", "/v1/logs?workload=shop&follow=true").token(&brief);
        let follow_result = follow.timeout(WAIT_TIMEOUT).send();
        ensure!(
            follow_result.is_err() && started.elapsed() < WAIT_TIMEOUT,
            "the feed was not closed when its token became invalid: {follow_result:?}"
        );
        check_rejected(&cluster.request(0, "GET", "/v1/me").token(&brief).send()?, 401, "unauthenticated")?;
        let listing = cluster.cli(&["token", "list"])?;
        ensure!(listing.contains("ci ") && !listing.contains("brief"), "{listing}");
        ensure!(cluster.cli(&["audit"])?.contains("revoke the expired token brief"));
        Ok(())
    });
}

#[test]
fn join_token_expires_with_its_creator() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let creator =
            cluster.cli(&["token", "create", "--role=admin", "--name=brief", "--expires-in=600"])?;
        let create = |options: &[&str]| {
            let mut command = cluster.cli_command(&[&["token", "create", "--json"], options].concat())?;
            anyhow::Ok(command.env("SHARDLOOM_ADMIN_TOKEN", creator.trim()).output()?)
        };
        let default: serde_json::Value = serde_json::from_slice(&create(&[])?.stdout)?;
        ensure!(matches!(default["expires_in_s"].as_u64(), Some(1..=600)), "{default}");
        ensure!(create(&["--expires-in=60"])?.status.success());
        let longer = create(&["--expires-in=1h"])?;
        let output = String::from_utf8([longer.stdout, longer.stderr].concat())?;
        ensure!(!longer.status.success() && output.contains("outlives it"), "{output}");
        Ok(())
    });
}
