//! A recorded cluster that was stopped with pending work: messages at their senders and receivers, due
//! timers, and expiring values. A later build must process each exactly once.

use std::path::Path;

use anyhow::{Result, ensure};
use shardloom_harness::cluster::READY_TIMEOUT;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::s3::S3Server;
use shardloom_harness::{ClusterOptions, artefacts, until};

use crate::backup::{pack_backup, pack_bucket};
use crate::nodes::{NODES, pack_nodes, start_cluster};

/// The subdirectory of a recording that holds this cluster.
/// Recordings from versions that predate messaging do not have it.
pub const PENDING_WORK: &str = "under-way";
/// The number of keys per workload, and the number of lines sent to each.
const KEYS: usize = 8;
const MESSAGES_PER_KEY: usize = 5;
const WORKLOADS: [&str; 3] = ["billing", "shop", "rooms"];
const OBJECT_SCOPE: [&str; 2] = ["--state-scope", "object"];

/// Builds the cluster with the binary under test, and saves its nodes and backups in `destination`.
pub(crate) fn record_pending_work(destination: &Path) -> Result<()> {
    let mut cluster = start_cluster(ClusterOptions { shards: 16, ..ClusterOptions::new(NODES)? })?;
    // This limit leaves space for one message per shard, so the others wait at their senders.
    let tiny_state = [&OBJECT_SCOPE[..], &["--limit", "state_bytes=1"]].concat();
    cluster.deploy("posted", "billing", &tiny_state)?;
    cluster.deploy("posted", "shop", &[&OBJECT_SCOPE[..], &["--grant", "call:billing"]].concat())?;
    cluster.deploy("timed", "rooms", &OBJECT_SCOPE)?;
    ensure!(
        cluster.cli(&["send", "shop", "refusing", "--method", "refuse", "--wait"]).is_err(),
        "it is not refused"
    );
    WORKLOADS.iter().try_for_each(|workload| cluster.cli(&["pause", workload]).map(drop))?;
    for number in 0..KEYS {
        let (key, next) = (format!("key-{number}"), format!("key-{}", (number + 1) % KEYS));
        let call = |workload, method, body: &str| {
            cluster.call(0, workload, &key, method, body.as_bytes())?.ensure_ok()
        };
        call("shop", "chain", &format!("{next} {MESSAGES_PER_KEY}"))?;
        for line in 1..=MESSAGES_PER_KEY {
            call("shop", "send", &format!("billing {next} note {line}"))?;
        }
        cluster.cli(&["send", "shop", &key, "--method", "add", "--body", "7"])?;
        for timer in ["once +1 add 100", "again +0 again 0 5", "far +3000000000000 add 1000", "who *100 who"]
        {
            call("rooms", "set", timer)?;
        }
        call("rooms", "keep", "lasting 3000000000000 here")?;
        call("rooms", "keep", "passing 1 here")?;
    }
    pack_backup(&cluster, destination)?;
    pack_bucket(&cluster, &S3Server::start()?, destination)?;
    pack_nodes(&mut cluster, destination)
}

/// Resumes all workloads, and waits until every message and timer has taken effect exactly once and in order.
pub fn verify_pending_work(cli: &CommandLine) -> Result<()> {
    let run = |args: &[&str]| cli.run(args);
    let guest_path = artefacts::guest("posted")?.display().to_string();
    until("room for messages", READY_TIMEOUT, || {
        run(&[&["deploy", &guest_path, "--name", "billing"], &OBJECT_SCOPE[..]].concat())
    })?;
    WORKLOADS.iter().try_for_each(|workload| run(&["resume", workload]).map(drop))?;
    let lines: String = (1..=MESSAGES_PER_KEY).map(|line| format!("{line}\n")).collect();
    let expected = [
        ("shop", "notes", "", lines.trim()),
        ("billing", "notes", "", lines.trim()),
        ("shop", "get", "", "7"),
        ("rooms", "get", "", "105"),
        ("rooms", "who", "", "timer who"),
        ("rooms", "kept", "lasting", "here"),
        ("rooms", "kept", "passing", "-"),
    ];
    for key in (0..KEYS).map(|number| format!("key-{number}")) {
        for (workload, method, body, expected_reply) in expected {
            until("the pending work to run", READY_TIMEOUT, || {
                let reply = run(&["call", workload, &key, "--method", method, "--body", body])?;
                ensure!(
                    reply.trim() == expected_reply,
                    "{method} of {key} in {workload} is {reply:?}, and not {expected_reply:?}"
                );
                Ok(())
            })?;
        }
    }
    // The leader may still be rebalancing, and a listing omits the shards that are moving.
    until("the lists of all shards", READY_TIMEOUT, || {
        for workload in ["shop", "billing"] {
            let listing = run(&["messages", workload])?;
            ensure!(listing.trim() == "no messages", "{listing}");
        }
        let (dead_letters, timers) =
            (run(&["messages", "shop", "--dead-letters"])?, run(&["timers", "rooms"])?);
        ensure!(dead_letters.matches("refusing").count() == 1, "{dead_letters}");
        ensure!(timers.matches(" far ").count() == KEYS, "{timers}");
        Ok(())
    })
}
