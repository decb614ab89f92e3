//! Restores into another number of shards, and under another shard function.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::{HttpClient, call_path};
use shardloom_harness::{ClusterOptions, artefacts, until};

use crate::backup::{back_up, check_cli_fails};

/// The deadline of each wait, generous for a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of objects, unless `SHARDLOOM_OBJECTS` sets it.
const OBJECTS_DEFAULT: usize = 200;
/// Concurrent clients, so that their writes share disk syncs.
const CLIENTS: usize = 32;
const KEYS: [&str; 6] = ["acme:ada", "acme:bob", "initech:cy", "initech:di", "umbrella:ed", "zoe"];
const OBJECT_SCOPE: [&str; 2] = ["--state-scope", "object"];

fn options(shards: u32) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards, ..ClusterOptions::new(1)? })
}

fn call(cluster: &Cluster, workload: &str, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(0, workload, key, method, body.as_bytes())?.ensure_ok()?.text())
}

/// Posts a body to a path, and returns the reply.
type PostFn<'a> = dyn Fn(String, &str) -> Result<String> + 'a;

/// Runs `work` for each number below `count`, from several clients.
fn for_each_object(
    cluster: &Cluster,
    count: usize,
    work: impl Fn(&PostFn<'_>, usize) -> Result<()> + Sync,
) -> Result<()> {
    let url = cluster.url(0, "");
    let client = |first: usize| {
        let http = HttpClient::new();
        let post = |path: String, body: &str| {
            let request = http.request("POST", format!("{url}{path}")).timeout(WAIT_TIMEOUT);
            Ok(request.body(body).send()?.ensure_ok()?.text())
        };
        (first..count).step_by(CLIENTS).try_for_each(|number| work(&post, number))
    };
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|first| scope.spawn(move || client(first))).collect();
        clients.into_iter().try_for_each(|client| client.join().ok().context("a client panicked")?)
    })
}

#[test]
fn timers_and_messages_run_once_on_more_shards() {
    with_cluster(options(16), |small| {
        let count = std::env::var("SHARDLOOM_OBJECTS").map_or(Ok(OBJECTS_DEFAULT), |count| count.parse())?;
        let path = |number: usize, method| call_path("rooms", &format!("room-{number}"), method);
        small.deploy("timed", "rooms", &OBJECT_SCOPE)?;
        small.cli(&["pause", "rooms"])?;
        // The digits of a total show how often the timer and the message have run.
        for_each_object(small, count, |post, number| {
            post(path(number, "add"), &(100 * number).to_string())?;
            post(path(number, "set"), "once +1 add 10")?;
            post(format!("/v1/send/rooms/room-{number}?method=add"), "1").map(drop)
        })?;
        let backup = back_up(small, "backup")?;
        small.kill(0)?;

        with_cluster(options(256), |large| {
            let output = large.cli(&["restore", &backup])?;
            ensure!(output.contains("restored 256 shard(s)"), "{output}");
            ensure!(large.cli(&["restore", &backup])?.contains("nothing was changed"));
            large.cli(&["resume", "rooms"])?;
            large.wait("all timers and messages to run", WAIT_TIMEOUT, |large| {
                for list in ["timers", "messages"] {
                    let listing = large.cli(&[list, "rooms"])?;
                    ensure!(listing.trim() == format!("no {list}"), "{listing:.200}");
                }
                Ok(())
            })?;
            for_each_object(large, count, |post, number| {
                let total = post(path(number, "get"), "")?;
                ensure!(total == (100 * number + 11).to_string(), "room-{number} has {total}");
                Ok(())
            })
        });
        Ok(())
    });
}

fn add_once(cluster: &Cluster, key: &str) -> Result<String> {
    let request = cluster.request(0, "POST", &call_path("carts", key, "add"));
    Ok(request.header("idempotency-key", "first").body("5").send()?.ensure_ok()?.text())
}

/// Checks a restore of `carts`, whose keys have each sent three lines to `ledger`.
fn check_carts(cluster: &Cluster) -> Result<()> {
    cluster.deploy("posted", "ledger", &OBJECT_SCOPE)?;
    cluster.cli(&["resume", "--all"])?;
    for key in KEYS {
        ensure!(add_once(cluster, key)? == "5" && call(cluster, "carts", key, "get", "")? == "5", "{key}");
        call(cluster, "carts", key, "send", &format!("ledger {key} note last"))?;
        until("the lines to arrive", WAIT_TIMEOUT, || {
            let lines = call(cluster, "ledger", key, "notes", "")?;
            ensure!(lines.ends_with("last\n"), "{key} has {lines:?}");
            Ok(lines)
        })
        .and_then(|lines| (lines == "1\n2\n3\nlast\n").then_some(()).context(lines))?;
    }
    Ok(())
}

#[test]
fn objects_move_to_other_shards_and_functions() {
    with_cluster(options(8), |cluster| {
        let by_tenant = format!("carts={}", artefacts::guest("by-tenant")?.display());
        cluster.deploy("counter", "legacy", &[])?;
        call(cluster, "legacy", "k", "add", "1")?;
        // The ledger accepts one message per shard, so the others are still in outboxes.
        cluster.deploy("posted", "ledger", &[&OBJECT_SCOPE[..], &["--limit", "state_bytes=1"]].concat())?;
        let carts = [&OBJECT_SCOPE[..], &["--grant", "call:ledger"]].concat();
        cluster.deploy("posted", "carts", &carts)?;
        cluster.cli(&["pause", "ledger"])?;
        for key in KEYS {
            add_once(cluster, key)?;
            for line in 1..=3 {
                call(cluster, "carts", key, "send", &format!("ledger {key} note {line}"))?;
            }
        }
        cluster.deploy("posted", "carts", &[&carts[..], &["--config", "version=2"]].concat())?;
        let backup = back_up(cluster, "backup")?;
        let both = ["restore", &backup, "--workload", "carts", "--workload", "ledger"];

        for (function, expected) in [
            (by_tenant.replace("carts=", "legacy="), "to-objects"),
            (by_tenant.replace("carts=", "cars="), "not among the workloads"),
            (format!("carts={}", artefacts::guest("counter")?.display()), "cannot load the shard function"),
        ] {
            check_cli_fails(cluster, &["restore", &backup, "--shard-function", &function], expected)?;
        }
        cluster.cli(&[&both[..], &["--shard-function", &by_tenant]].concat())?;
        let shard_of =
            |key| anyhow::Ok(cluster.call(0, "carts", key, "get", b"")?.header("shardloom-shard").to_owned());
        ensure!(shard_of(KEYS[0])? == shard_of(KEYS[1])? && shard_of(KEYS[2])? == shard_of(KEYS[3])?);
        cluster.cli(&["rollback", "carts"])?;
        check_carts(cluster)?;

        with_cluster(options(1), |small| {
            check_cli_fails(small, &["restore", &backup], "--workload carts --workload ledger")?;
            let cramped = cluster.directory().join("cramped").display().to_string();
            cluster.deploy(
                "posted",
                "ledger",
                &[&OBJECT_SCOPE[..], &["--limit", "state_bytes=1"]].concat(),
            )?;
            cluster.cli(&["backup", &cramped])?;
            check_cli_fails(small, &["restore", &cramped, "--workload", "ledger"], "over its limit of 1.")?;

            small.cli(&[&both[..], &["--no-deploy"]].concat())?;
            small.deploy("posted", "carts", &carts)?;
            check_carts(small)?;
            // The object gets the messages that were in flight to it, although their channels no longer
            // exist.
            small.cli(&["restore", &backup, "--workload", "ledger", "--key", "zoe"])?;
            small.wait("the restored messages to run", WAIT_TIMEOUT, |small| {
                let lines = call(small, "ledger", "zoe", "notes", "")?;
                ensure!(lines == "1\n2\n3\n", "{lines:?}");
                Ok(())
            })
        });
        Ok(())
    });
}
