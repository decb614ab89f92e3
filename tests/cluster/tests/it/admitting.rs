//! Whom workloads answer, and what tokens of the API allow.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, check};
use shardloom_harness::http::Reply;
use shardloom_harness::{Options, artefacts};

use crate::upgrading::wait_for_newest_level;

/// How long timers and messages may take on a machine that does much else.
const SOON: Duration = Duration::from_secs(60);

fn options() -> Result<Options> {
    Ok(Options { shards: 8, ..Options::of(1)? })
}

fn refused_with(reply: &Reply, status: u16, code: &str) -> Result<()> {
    ensure!((reply.status, &*reply.code()) == (status, code), "{} {}", reply.status, reply.text());
    Ok(())
}

fn wait_for_total(cluster: &Cluster, workload: &str, key: &str, total: &str) -> Result<()> {
    cluster.wait(&format!("{workload} to have {total}"), SOON, |cluster| {
        let found = cluster.call(0, workload, key, "get", b"")?.good()?.text();
        ensure!(found == total, "{found}");
        Ok(())
    })
}

#[test]
fn what_is_for_the_host_alone_is_done_by_timers_and_messages_and_by_no_client() {
    check(options(), |cluster| {
        wait_for_newest_level(cluster)?;
        let of_objects = ["--state-scope", "object"];
        cluster.deploy("posted", "accounts", &of_objects)?;
        // A client's message from before the method was the host's.
        cluster.cli(&["pause", "accounts"])?;
        let send = |cluster: &Cluster| {
            cluster.ask(0, "POST", "/v1/send/accounts/ada?method=add").body("1000").send()
        };
        ensure!(send(cluster)?.status == 202);
        let reserving = [&of_objects[..], &["--host-only", "add"]].concat();
        cluster.deploy("posted", "accounts", &reserving)?;
        cluster.deploy("timed", "seats", &reserving)?;

        refused_with(&send(cluster)?, 403, "forbidden")?;
        for workload in ["accounts", "seats"] {
            refused_with(&cluster.call(0, workload, "ada", "add", b"1000")?, 403, "forbidden")?;
            let by_admin = cluster.admin(0, "POST", &format!("/v1/call/{workload}/ada?method=add"));
            refused_with(&by_admin.body("1000").send()?, 403, "forbidden")?;
        }
        cluster.cli(&["resume", "accounts"])?;
        cluster.call(0, "accounts", "bob", "pay", b"ada 5")?.good()?;
        cluster.call(0, "seats", "ada", "set", b"release +10 add 3")?.good()?;
        wait_for_total(cluster, "accounts", "ada", "5")?;
        wait_for_total(cluster, "seats", "ada", "3")?;
        let given_up = cluster.cli(&["messages", "accounts", "--given-up"])?;
        ensure!(given_up.contains("1000") && given_up.contains("--host-only"), "{given_up}");
        ensure!(cluster.cli(&["workloads", "seats"])?.contains("--host-only 'add'"));
        Ok(())
    });
}

#[test]
fn a_page_and_a_client_learn_from_a_refusal_where_the_login_is() {
    check(options(), |cluster| {
        wait_for_newest_level(cluster)?;
        let flags = [
            "--key-from",
            "path:1",
            "--callers",
            "jwt:https://login.example#shop",
            "--origin",
            "https://app.example",
        ];
        cluster.deploy("web-kv", "shop", &flags)?;
        let refused = cluster.ask(0, "GET", "/w/shop/mcp").header("origin", "https://app.example").send()?;
        refused_with(&refused, 401, "unauthenticated")?;
        let challenge = refused.header("www-authenticate");
        let place = challenge.split("resource_metadata=\"").nth(1).context("no place")?.trim_end_matches('"');
        let well_known = cluster.url(0, "/.well-known/oauth-protected-resource/w/shop/mcp");
        ensure!(place == well_known, "{challenge}");
        ensure!(refused.header("access-control-allow-origin") == "https://app.example", "{refused:?}");
        ensure!(refused.header("access-control-expose-headers").contains("www-authenticate"), "{refused:?}");

        let path = place.strip_prefix(&cluster.url(0, "")).context("it is elsewhere")?;
        let login: Value = cluster.ask(0, "GET", path).send()?.good()?.json()?;
        ensure!(login["resource"] == cluster.url(0, "/w/shop/mcp"), "{login}");
        ensure!(login["authorization_servers"][0] == "https://login.example", "{login}");
        Ok(())
    });
}

/// How long a token is good by which a log is followed: longer than it takes to begin with that.
const LIFE: &str = "20s";

#[test]
fn a_token_for_some_workloads_does_nothing_else_and_one_with_an_end_ends() {
    check(options(), |cluster| {
        wait_for_newest_level(cluster)?;
        cluster.deploy("log", "bank", &[])?;
        cluster.deploy("log", "shop", &[])?;
        let make = |name, limits: &[&str]| {
            let words =
                [&["token", "create", "--role", "deployer", "--name", name, "--workload", "shop"], limits]
                    .concat();
            anyhow::Ok(cluster.cli(&words)?.trim().to_owned())
        };
        let token = make("ci", &["--workload", "preview-*", "--expires-in", "90d"])?;
        let listed = cluster.cli(&["token", "list"])?;
        let row = listed.lines().find(|row| row.starts_with("ci ")).context("it is not listed")?;
        ensure!(row.contains("preview-* shop") && row.trim_end().ends_with('Z'), "{row}");

        let by_ci = |words: &[&str]| -> Result<String> {
            let output = cluster.cli_command(words)?.env("SHARDLOOM_ADMIN_TOKEN", &token).output()?;
            let said = [output.stdout, output.stderr].concat();
            Ok(format!("{} {}", output.status.code().unwrap_or(-1), String::from_utf8_lossy(&said)))
        };
        let guest = artefacts::guest("log")?.display().to_string();
        let deployed = by_ci(&["deploy", &guest, "--name", "preview-1"])?;
        ensure!(deployed.starts_with("0 "), "{deployed}");
        for beyond in [
            &["undeploy", "bank"][..],
            &["status"],
            &["deploy", &guest, "--name", "shop", "--require-label", "a=b"],
        ] {
            let refused = by_ci(beyond)?;
            ensure!(refused.contains("the token ci is limited to preview-*, shop,"), "{beyond:?}: {refused}");
        }
        let brief = make("brief", &["--expires-in", LIFE])?;
        let began = Instant::now();
        let follow = cluster.ask(0, "GET", "/v1/logs?workload=shop&follow=true").token(&brief);
        let followed = follow.within(SOON).send();
        ensure!(
            followed.is_err() && began.elapsed() < SOON,
            "it is not broken off with the token: {followed:?}"
        );
        refused_with(&cluster.ask(0, "GET", "/v1/me").token(&brief).send()?, 401, "unauthenticated")?;
        let listed = cluster.cli(&["token", "list"])?;
        ensure!(listed.contains("ci ") && !listed.contains("brief"), "{listed}");
        ensure!(cluster.cli(&["audit"])?.contains("revoke the expired token brief"));
        Ok(())
    });
}

#[test]
fn join_token_expires_with_its_creator() {
    check(Options::of(1), |cluster| {
        crate::upgrading::wait_for_newest_level(cluster)?;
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

#[test]
fn no_token_with_limits_is_made_while_a_node_would_take_it_for_one_without() {
    let older =
        options().and_then(|options| Ok(Options { binary: Some(artefacts::older_binary()?), ..options }));
    check(older, |cluster| {
        for limit in [["--workload", "shop"], ["--expires-in", "90d"]] {
            let make = [&["token", "create", "--role", "deployer", "--name", "ci"][..], &limit].concat();
            let refused = cluster.cli_output(&make)?;
            let words = String::from_utf8_lossy(&refused.stderr).into_owned();
            ensure!(
                !refused.status.success() && words.contains("until all of its nodes are upgraded"),
                "{words}"
            );
        }
        cluster.cli(&["token", "create", "--role", "deployer", "--name", "ci"]).map(drop)
    });
}
