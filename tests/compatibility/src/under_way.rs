//! A cluster that ends while much is under way: messages with their senders and their receivers, timers that are due, values
//! that expire. A later build must carry out each once.

use std::path::Path;

use anyhow::{Result, ensure};
use shardloom_harness::cluster::{Cluster, READY_MAX};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::{Options, artefacts, until};

use crate::record::{NODES, pack_backup, pack_nodes};

/// The directory of a recording that has it, where its build knows messages.
pub const UNDER_WAY: &str = "under-way";
/// Keys of each workload, and the lines that each is sent.
const KEYS: usize = 8;
const LINES: usize = 5;
const WORKLOADS: [&str; 3] = ["billing", "shop", "rooms"];
const OF_OBJECTS: [&str; 2] = ["--state-scope", "object"];

/// Has the binary under test make such a cluster, and keeps its nodes and a backup in a directory.
///
/// # Errors
/// If it does not.
pub fn record_under_way(into: &Path) -> Result<()> {
    std::fs::create_dir_all(into)?;
    let mut cluster = Cluster::start_with(Options { shards: 16, ..Options::of(NODES)? })?;
    // It has room for one message on a shard: the others wait with their senders.
    let without_room = [&OF_OBJECTS[..], &["--limit", "state_bytes=1"]].concat();
    cluster.wait("the formats of messages", READY_MAX, |cluster| {
        cluster.deploy("posted", "billing", &without_room)
    })?;
    cluster.deploy("posted", "shop", &[&OF_OBJECTS[..], &["--grant", "call:billing"]].concat())?;
    cluster.deploy("timed", "rooms", &OF_OBJECTS)?;
    ensure!(
        cluster.cli(&["send", "shop", "refusing", "--method", "refuse", "--wait"]).is_err(),
        "it is not refused"
    );
    WORKLOADS.iter().try_for_each(|workload| cluster.cli(&["pause", workload]).map(drop))?;
    for number in 0..KEYS {
        let (key, next) = (format!("key-{number}"), format!("key-{}", (number + 1) % KEYS));
        let call =
            |workload, method, body: &str| cluster.call(0, workload, &key, method, body.as_bytes())?.good();
        call("shop", "chain", &format!("{next} {LINES}"))?;
        for line in 1..=LINES {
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
    pack_backup(&cluster, into)?;
    pack_nodes(&mut cluster, into)
}

/// Has all of it go on, by a command line for the cluster that has it, and waits until each has counted once.
///
/// # Errors
/// Something is lost, counts twice or is out of order.
pub fn carry_out(line: &CommandLine) -> Result<()> {
    let run = |words: &[&str]| line.run(words);
    let posted = artefacts::guest("posted")?.display().to_string();
    until("room for messages", READY_MAX, || {
        run(&[&["deploy", &posted, "--name", "billing"], &OF_OBJECTS[..]].concat())
    })?;
    WORKLOADS.iter().try_for_each(|workload| run(&["resume", workload]).map(drop))?;
    let lines: String = (1..=LINES).map(|line| format!("{line}\n")).collect();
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
        for (workload, method, body, wanted) in expected {
            until("all to be carried out", READY_MAX, || {
                let said = run(&["call", workload, &key, "--method", method, "--body", body])?;
                ensure!(
                    said.trim() == wanted,
                    "{method} of {key} in {workload} is {said:?}, and not {wanted:?}"
                );
                Ok(())
            })?;
        }
    }
    // The leader may still be balancing, and a list lacks the shards that move at that moment.
    until("the lists of all shards", READY_MAX, || {
        for workload in ["shop", "billing"] {
            let left = run(&["messages", workload])?;
            ensure!(left.trim() == "no messages", "{left}");
        }
        let (given_up, timers) = (run(&["messages", "shop", "--given-up"])?, run(&["timers", "rooms"])?);
        ensure!(given_up.matches("refusing").count() == 1, "{given_up}");
        ensure!(timers.matches(" far ").count() == KEYS, "{timers}");
        Ok(())
    })
}
