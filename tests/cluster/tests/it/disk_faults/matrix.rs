//! Each fault in each kind of file, at startup and while the node runs.

use std::fs;

use anyhow::{Context, Result, ensure};
use shardloom_api::shards::ShardState;
use shardloom_harness::bad_sector::BadSector;
use shardloom_harness::cluster::{Cluster, EXIT_TIMEOUT, READY_TIMEOUT};
use shardloom_harness::until;
use shardloom_sharding::key::shard_of_str;

use super::{SHARDS, find, largest, middle_of_data, truncate, with_flushed_state, zero_sector};
use crate::corruption::{KEYS, copy, intact_keys, value};

const TABLE: &str = "state/*.table";
const LOG: &str = "wal/*.wal";
/// The files of a group protect different data, so they are damaged together. A bad sector hits one file.
const GROUPS: [&[&str]; 5] = [
    &["gossip.db/db", "raft.db/db", "state/manifest", "formats", "secrets.keys", "components/*.native"],
    &["gossip.db/copy", "raft.db/copy", "state/manifest.copy", "formats.copy", "secrets.keys.copy"],
    &["gossip.db/conf", "raft.db/snap.*", "moments", "failures"],
    &["gossip.db/snap.*", "raft.db/conf", TABLE],
    &[LOG],
];
/// A restart does not have to read these files.
const UNREAD: &[&str] =
    &["admin.token", "components/*.functions", "components/*.wasm", "state/reserve", "wal/spare"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Unreadable,
    Zeroed,
    Truncated,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Moment {
    /// The fault hits the start of a stopped node's file.
    Startup,
    /// The fault hits the middle of the data. The node restarts after a write.
    Running,
}

struct Case<'a> {
    patterns: &'a [&'a str],
    fault: Fault,
    moment: Moment,
    sector: &'a BadSector,
}

fn run_matrix(nodes: usize, fault: Fault) {
    with_flushed_state(nodes, |cluster| {
        create_every_kind_of_file(cluster)?;
        let sector = BadSector::install(cluster.node_mut(0))?;
        (0..nodes).try_for_each(|node| cluster.kill(node))?;
        for data in cluster.data_directories() {
            copy(&data, &data.with_extension("intact"))?;
        }
        let together = if fault == Fault::Unreadable { 1 } else { usize::MAX };
        for patterns in GROUPS.iter().chain([&UNREAD]).flat_map(|group| group.chunks(together)) {
            for moment in [Moment::Startup, Moment::Running] {
                let case = Case { patterns, fault, moment, sector: &sector };
                case.run(cluster).with_context(|| format!("{patterns:?} at {moment:?}"))?;
            }
        }
        // The harness would share the damaged functions with other tests.
        Ok(fs::remove_dir_all(cluster.node(0).data_directory().join("components"))?)
    });
}

fn create_every_kind_of_file(cluster: &mut Cluster) -> Result<()> {
    let secret = cluster.directory().join("secret");
    fs::write(&secret, "swordfish")?;
    cluster.cli(&["secrets", "set", "vault", "password", "--file", &secret.to_string_lossy()])?;
    cluster.deploy("faulty", "vault", &[])?;
    for key in 0..KEYS {
        cluster.call(0, "vault", &key.to_string(), "trap", b"")?;
    }
    let data = cluster.node(0).data_directory();
    until("the file of failures", READY_TIMEOUT, || largest(&data, "failures"))?;
    until("a pattern for every file", READY_TIMEOUT, || {
        let mut files = find(&data, "*")?;
        for pattern in GROUPS.concat().iter().chain(UNREAD) {
            let covered = find(&data, pattern)?;
            files.retain(|file| !covered.contains(file));
        }
        ensure!(files.is_empty(), "{files:?}");
        Ok(())
    })
}

impl Case<'_> {
    fn run(&self, cluster: &mut Cluster) -> Result<()> {
        for (node, data) in cluster.data_directories().iter().enumerate() {
            if cluster.node(node).is_started() {
                cluster.kill(node)?;
            }
            fs::remove_dir_all(data)?;
            copy(&data.with_extension("intact"), data)?;
        }
        (1..cluster.size()).try_for_each(|node| cluster.restart(node))?;
        let mut is_acknowledged = false;
        if self.moment == Moment::Running {
            cluster.restart(0)?;
            cluster.wait_until_served(READY_TIMEOUT)?;
            self.inject(cluster)?;
            is_acknowledged =
                cluster.call(0, "kv", "late", "put", b"new").is_ok_and(|reply| reply.status == 200);
            ensure!(is_acknowledged || self.patterns.contains(&TABLE) || self.patterns == [LOG]);
            cluster.kill(0)?;
        } else {
            self.inject(cluster)?;
        }
        cluster.restart(0)?;

        // The first sector of a segment has only its header.
        let loses_entries =
            self.patterns == [LOG] && (self.moment == Moment::Running || self.fault == Fault::Truncated);
        if cluster.size() == 1 && loses_entries {
            let status = cluster.node_mut(0).wait_for_exit(EXIT_TIMEOUT)?;
            ensure!(status.code() == Some(65) && cluster.node(0).log_tail().contains("shardloom salvage"));
            return Ok(());
        }
        if cluster.size() == 1 && self.patterns.contains(&TABLE) {
            return self.check_intact_shards(cluster);
        }
        cluster.wait_until_served(READY_TIMEOUT)?;
        // A running node may have replaced the file.
        let must_read = self.fault == Fault::Unreadable
            && self.moment == Moment::Startup
            && !UNREAD.contains(&self.patterns[0]);
        cluster.wait("all data and replicas", READY_TIMEOUT, |cluster| {
            ensure!(!must_read || self.sector.has_failed_a_read(), "the fault had no effect");
            ensure!(cluster.size() == 1 || cluster.status(0)?.shards.under_replicated == 0);
            ensure!(intact_keys(cluster, 0).expect("a read is never wrong").len() == KEYS);
            Ok(())
        })?;
        ensure!(!is_acknowledged || cluster.call(0, "kv", "late", "get", b"")?.text() == "new");
        ensure!(cluster.call(0, "vault", "k", "config", b"")?.text().contains("swordfish"));
        Ok(())
    }

    fn inject(&self, cluster: &Cluster) -> Result<()> {
        for pattern in self.patterns {
            let file = match largest(&cluster.node(0).data_directory(), pattern) {
                // The node creates these only when it needs them.
                Err(_) if UNREAD.contains(pattern) => continue,
                file => file?,
            };
            // The middle of a small table may be its index, which holds no rows.
            let offset =
                if self.moment == Moment::Startup || *pattern == TABLE { 0 } else { middle_of_data(&file)? };
            match self.fault {
                Fault::Unreadable => self.sector.move_to(&file, offset)?,
                Fault::Zeroed => zero_sector(&file, offset)?,
                Fault::Truncated => truncate(&file, offset)?,
            }
        }
        Ok(())
    }

    fn check_intact_shards(&self, cluster: &mut Cluster) -> Result<()> {
        cluster.wait("every intact shard to be served", READY_TIMEOUT, |cluster| {
            let damaged: u32 = cluster.metric(0, "shardloom_state_damaged_shards")?;
            ensure!(damaged > 0, "the fault had no effect");
            ensure!(damaged < SHARDS || self.fault == Fault::Truncated, "one sector has cost every shard");
            ensure!(cluster.status(0)?.shards.served == SHARDS - damaged);
            Ok(())
        })?;
        let shards = cluster.shards(0)?;
        for number in 0..KEYS {
            let key = format!("k{number}");
            if shards[shard_of_str(&key, SHARDS).0 as usize].state == ShardState::Served {
                ensure!(cluster.call(0, "kv", &key, "get", b"")?.text() == value(number));
            }
        }
        Ok(())
    }
}

#[test]
fn single_node_with_unreadable_sectors() {
    run_matrix(1, Fault::Unreadable);
}

#[test]
fn single_node_with_zeroed_sectors() {
    run_matrix(1, Fault::Zeroed);
}

#[test]
fn single_node_with_truncated_files() {
    run_matrix(1, Fault::Truncated);
}

#[test]
fn three_nodes_with_unreadable_sectors() {
    run_matrix(3, Fault::Unreadable);
}

#[test]
fn three_nodes_with_zeroed_sectors() {
    run_matrix(3, Fault::Zeroed);
}

#[test]
fn three_nodes_with_truncated_files() {
    run_matrix(3, Fault::Truncated);
}

#[test]
fn unused_end_of_the_log_is_not_needed() {
    with_flushed_state(1, |cluster| {
        let sector = BadSector::install(cluster.node_mut(0))?;
        cluster.kill(0)?;
        let log = largest(&cluster.node(0).data_directory(), LOG)?;
        sector.move_to(&log, 4 << 20)?;
        truncate(&log, 8 << 20)?;
        cluster.restart(0)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        ensure!(sector.has_failed_a_read() && intact_keys(cluster, 0)?.len() == KEYS);
        Ok(())
    });
}
