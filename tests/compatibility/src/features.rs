//! A recorded cluster with feeds, calendar timers, large values and expiring values.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::READY_TIMEOUT;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::http::call_path;
use shardloom_harness::live::feed::{EventBlock, Feed};
use shardloom_harness::s3::S3Server;
use shardloom_harness::{ClusterOptions, HttpClient, live, until};

use crate::backup::{pack_backup, pack_bucket};
use crate::nodes::{NODES, pack_nodes, start_cluster};

/// The subdirectory of a recording that holds this cluster. Builds before format level 9 have none.
pub const FEATURES: &str = "features";
/// The file with the id of the last event that the subscriber received.
const CURSOR_FILE: &str = "last-event-id";
const ROOM: &str = "room";
/// Events published after the subscriber disconnected.
const MISSED_EVENTS: u64 = 5;
/// Value sizes in bytes: the largest single row, the smallest value in parts, and many parts.
const VALUE_BYTES: [usize; 3] = [48 << 10, (48 << 10) + 1, 3 << 20];
const EXPIRING_VALUE_BYTES: usize = 200 << 10;
/// A lifetime of 95 years, in milliseconds.
const LONG_TTL_MS: u64 = 3_000_000_000_000;
const ZONES: [&str; 2] = ["UTC", "Europe/Berlin"];

/// Builds the cluster with the binary under test, and saves its nodes and backups in `destination`.
pub(crate) fn record_features(destination: &Path) -> Result<()> {
    let mut cluster = start_cluster(ClusterOptions { shards: 16, ..ClusterOptions::new(NODES)? })?;
    let object_scope = ["--state-scope", "object"];
    cluster.deploy("conformance-rust", "calendar", &["--state-scope", "object", "--host-only", "trap"])?;
    cluster.deploy("kv", "large", &[])?;
    cluster.deploy("timed", "expiring", &object_scope)?;
    cluster.deploy("live", live::WORKLOAD, &object_scope)?;
    let node = cluster.node(0).addresses.http;

    for bytes in VALUE_BYTES {
        call(node, "large", &bytes.to_string(), "put", &value(bytes))?;
    }
    call(node, "large", "shrunk", "put", &value(1 << 20))?;
    call(node, "large", "shrunk", "put", "small")?;

    for (size, text) in expiring_values() {
        call(node, "expiring", size, "keep", &format!("valid {LONG_TTL_MS} {text}"))?;
        call(node, "expiring", size, "keep", &format!("expired 1 {text}"))?;
    }

    cluster.cli(&["pause", "calendar"])?;
    for zone in ZONES {
        call(node, "calendar", zone, "put", "waiting")?;
        call(node, "calendar", zone, "repeat", zone)?;
    }

    let state = next_event(&mut Feed::open(node, ROOM, None)?)?;
    fs::write(destination.join(CURSOR_FILE), state.id.context("the state event has no id")? + "\n")?;
    for _ in 0..MISSED_EVENTS {
        call(node, live::WORKLOAD, ROOM, "add", "")?;
    }

    pack_backup(&cluster, destination)?;
    pack_bucket(&cluster, &S3Server::start()?, destination)?;
    pack_nodes(&mut cluster, destination)
}

/// Checks the values and timers of the recorded cluster, or of a cluster restored from its backup.
pub fn verify_features(node: SocketAddr, cli: &CommandLine) -> Result<()> {
    for bytes in VALUE_BYTES {
        expect(node, "large", &bytes.to_string(), "get", "", &value(bytes))?;
    }
    expect(node, "large", "shrunk", "get", "", "small")?;

    for (size, text) in expiring_values() {
        expect(node, "expiring", size, "kept", "valid", &text)?;
        expect(node, "expiring", size, "kept", "expired", "-")?;
    }

    for zone in ZONES {
        expect(node, "calendar", zone, "get", "", "waiting")?;
    }
    cli.run(&["resume", "calendar"])?;
    for zone in ZONES {
        // The second run shows that the schedule survived, and not only the next due time.
        for _ in 0..2 {
            expect(node, "calendar", zone, "get", "", "fired")?;
            until("a write", READY_TIMEOUT, || call(node, "calendar", zone, "put", "waiting"))?;
        }
    }
    expect(node, live::WORKLOAD, ROOM, "get", "", &MISSED_EVENTS.to_string())
}

/// Checks that the recorded subscriber receives all the events that it missed, instead of the state. Backups
/// contain no events.
pub fn verify_feed_resumes(node: SocketAddr, recording: &Path) -> Result<()> {
    let cursor = fs::read_to_string(recording.join(CURSOR_FILE))?;
    // A feed that opens while its shard moves may be told to reconnect.
    until("the missed events", READY_TIMEOUT, || {
        let mut feed = Feed::open(node, ROOM, Some(cursor.trim()))?;
        for count in 1..=MISSED_EVENTS {
            let block = next_event(&mut feed)?;
            ensure!(block.event == "added" && block.data == count.to_string(), "event {count} is {block:?}");
        }
        Ok(())
    })
}

fn next_event(feed: &mut Feed) -> Result<EventBlock> {
    let deadline = std::time::Instant::now() + READY_TIMEOUT;
    loop {
        if let Some(block) = feed.read()?.filter(|block| !block.event.is_empty()) {
            return Ok(block);
        }
        ensure!(std::time::Instant::now() < deadline, "the feed sent no event");
    }
}

fn expiring_values() -> [(&'static str, String); 2] {
    [("small", value(10)), ("large", value(EXPIRING_VALUE_BYTES))]
}

/// Text that compresses well and differs in every KiB, so that swapped parts are detected.
fn value(bytes: usize) -> String {
    let mut text: String = (0..=bytes >> 10).map(|block| format!("{block:0>1024}")).collect();
    text.truncate(bytes);
    text
}

fn call(node: SocketAddr, workload: &str, key: &str, method: &str, body: &str) -> Result<String> {
    let url = format!("http://{node}{}", call_path(workload, key, method));
    Ok(HttpClient::new().request("POST", url).body(body).send()?.ensure_ok()?.text())
}

/// Repeats a read until it returns `expected`.
pub(crate) fn expect(
    node: SocketAddr,
    workload: &str,
    key: &str,
    method: &str,
    body: &str,
    expected: &str,
) -> Result<()> {
    until(&format!("{method} {body} of {workload}/{key}"), READY_TIMEOUT, || {
        let reply = call(node, workload, key, method, body)?;
        ensure!(reply == expected, "got {} bytes, {reply:.40}; expected {}", reply.len(), expected.len());
        Ok(())
    })
}
