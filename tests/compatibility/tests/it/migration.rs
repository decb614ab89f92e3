//! The migration of released data from `state.db` to `state/`, including crashes and full disks.
//!
//! A cluster would hide lost rows by restoring them from a log or a replica. So each node migrates alone, and
//! its rows are compared with those of the recording.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use shardloom_compatibility::{FEATURES, PENDING_WORK, builds, verify_features, verify_pending_work};
use shardloom_harness::capability::Capability;
use shardloom_harness::cluster::{EXIT_TIMEOUT, READY_TIMEOUT};
use shardloom_harness::crash_points::{CrashPoints, Interruption};
use shardloom_harness::random::Random;
use shardloom_harness::small_disk::SmallDisk;
use shardloom_harness::{tool, until};
use shardloom_store::db::legacy::LegacyState;
use shardloom_store::exit::EXIT_DISK_FULL;
use shardloom_store::state::{GroupId, Scan, StateStore, StoreOptions};
use shardloom_store::{DiskSpace, SpaceWatermarks};

use crate::recorded_cluster::RecordedCluster;
use crate::{check_recorded_keys, recorded};

/// The largest distance between two tested crash points. `SHARDLOOM_STRIDE=1` tests all of them.
const STRIDE_MAX: usize = 10;
const SIGKILL: i32 = 9;
const SMALL_DISK_MIB: u32 = 384;
/// Amounts of free space that are too small for a migration, which leaves 64 MiB for the log.
const TOO_LITTLE_MIB: [usize; 3] = [0, 1, 40];

type Rows = BTreeMap<(GroupId, Vec<u8>), Vec<u8>>;

/// A stopped cluster, and an untouched copy of its data directories.
struct Migration {
    cluster: RecordedCluster,
    original: RecordedCluster,
}

impl Migration {
    fn data(&self, node: usize) -> PathBuf {
        self.cluster.nodes[node].data_directory()
    }

    /// Returns a node's data directory to the recorded state, and removes its log.
    fn reset(&self, node: usize) -> Result<()> {
        let data = self.data(node);
        // The directory itself may be a mount point.
        tool::run("find", &[&data.to_string_lossy(), "-mindepth", "1", "-delete"])?;
        copy(&self.original.nodes[node].data_directory(), &data)?;
        Ok(fs::write(self.cluster.nodes[node].log_path(), "")?)
    }

    /// Starts a node, and returns its exit status if it ends before the migration is complete.
    fn attempt(&mut self, node: usize) -> Result<Option<ExitStatus>> {
        self.cluster.start(node)?;
        let data = self.data(node);
        let process = &mut self.cluster.nodes[node];
        let is_complete = || ["state.db", "state.db.migrated"].iter().all(|name| !data.join(name).exists());
        until("the migration to end", READY_TIMEOUT, || {
            ensure!(!process.is_running() || is_complete(), "the node is still migrating");
            Ok(())
        })?;
        if is_complete() {
            process.kill().map(|()| None)
        } else {
            process.wait_for_exit(EXIT_TIMEOUT).map(Some)
        }
    }

    /// Lets a node finish its migration, and checks that it has exactly the recorded rows.
    fn complete(&mut self, node: usize) -> Result<()> {
        self.cluster.nodes[node].environment.clear();
        let status = self.attempt(node)?;
        ensure!(status.is_none(), "node {node} exited with {status:?}");
        let expected = legacy_rows(&self.original.nodes[node].data_directory())?;
        let actual = migrated_rows(&self.data(node))?;
        ensure!(!expected.is_empty(), "the recording has no rows");
        let differs = |key: &&(GroupId, Vec<u8>)| expected.get(*key) != actual.get(*key);
        let difference = expected.keys().chain(actual.keys()).find(differs);
        ensure!(difference.is_none(), "node {node} differs in row {difference:?}");
        Ok(())
    }

    /// Interrupts migrations at random points from start to end, on each node in turn.
    fn interrupt(&mut self, interruption: Interruption, random: &mut Random) -> Result<()> {
        let directory = tempfile::tempdir()?;
        let points = CrashPoints::compile(directory.path())?;
        let stride_max = number_from_environment("SHARDLOOM_STRIDE")?.unwrap_or(STRIDE_MAX).max(1);
        let mut point = 0;
        for (trial, node) in (0..self.cluster.nodes.len()).cycle().enumerate() {
            // The first trial is early enough to be interrupted with any stride.
            point += 1 + random.below(if trial == 0 { stride_max.min(2) } else { stride_max });
            self.reset(node)?;
            let prefix = self.data(node).join("state");
            self.cluster.nodes[node].environment = points.environment(&prefix, point, interruption);
            let status = self.attempt(node)?;
            let is_expected = |status: ExitStatus| match interruption {
                Interruption::Kill => status.signal() == Some(SIGKILL),
                Interruption::DiskFull => status.code() == Some(EXIT_DISK_FULL.into()),
            };
            ensure!(status.is_none_or(is_expected), "point {point}: node {node} exited with {status:?}");
            self.complete(node).with_context(|| format!("after point {point}"))?;
            if status.is_none() {
                ensure!(trial > 0, "no migration was interrupted");
                println!("{trial} migrations were interrupted before point {point}");
                break;
            }
        }
        Ok(())
    }

    /// Starts all nodes, and checks the recording's contents through the API.
    fn verify_cluster(&mut self, recording: &Path) -> Result<()> {
        let cluster = &mut self.cluster;
        cluster.start_all()?;
        cluster.wait()?;
        if recording.ends_with(FEATURES) {
            verify_features(cluster.nodes[0].addresses.http, &cluster.command_line())?;
        } else if recording.ends_with(PENDING_WORK) {
            verify_pending_work(&cluster.command_line())?;
        } else {
            check_recorded_keys(cluster)?;
        }
        for node in &cluster.nodes {
            let log = fs::read_to_string(node.log_path())?;
            ensure!(!log.contains("damaged"), "node {} found damage", node.index);
        }
        Ok(())
    }
}

fn number_from_environment(name: &str) -> Result<Option<usize>> {
    std::env::var(name).ok().map(|text| text.parse().with_context(|| name.to_owned())).transpose()
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    tool::run("cp", &["-a", &from.join(".").to_string_lossy(), &to.to_string_lossy()]).map(drop)
}

fn disk_space(directory: &Path) -> Result<DiskSpace> {
    Ok(DiskSpace::open(directory, SpaceWatermarks { low_bytes: 0, high_bytes: 0 })?)
}

/// Adds a row. The migration merges the `w` rows into the meta record `m`, so only its presence is compared.
fn insert(rows: &mut Rows, group: GroupId, key: &[u8], value: &[u8]) {
    if !key.starts_with(b"w") {
        rows.insert((group, key.to_vec()), if key == b"m" { Vec::new() } else { value.to_vec() });
    }
}

fn legacy_rows(data: &Path) -> Result<Rows> {
    // sled writes to a database when it opens it.
    let scratch = tempfile::tempdir()?;
    let database = scratch.path().join("state.db");
    copy(&data.join("state.db"), &database)?;
    let state = LegacyState::open(&database, 0, &disk_space(data)?)?;
    ensure!(state.damaged_groups().is_empty(), "the recording is damaged");
    let mut rows = Rows::new();
    state.for_each_row(|group, key, value| {
        insert(&mut rows, group, key, value);
        Ok(())
    })?;
    Ok(rows)
}

fn migrated_rows(data: &Path) -> Result<Rows> {
    let store = StateStore::open(&data.join("state"), &disk_space(data)?, StoreOptions::default())?;
    let mut rows = Rows::new();
    for group in store.groups() {
        store.scan(group, Scan::ALL)?.iter().for_each(|(key, value)| insert(&mut rows, group, key, value));
    }
    Ok(rows)
}

/// Runs a test on every recorded cluster of every release.
fn for_each_cluster(mut test: impl FnMut(&mut Migration, &Path) -> Result<()>) -> Result<()> {
    for recording in [builds()?, recorded(PENDING_WORK)?, recorded(FEATURES)?].concat() {
        let (cluster, original) =
            (RecordedCluster::unpack(&recording)?, RecordedCluster::unpack(&recording)?);
        let mut migration = Migration { cluster, original };
        let result = test(&mut migration, &recording);
        result.with_context(|| format!("{}\n{}", recording.display(), migration.cluster.logs()))?;
    }
    Ok(())
}

/// Returns a generator for `SHARDLOOM_SEED`, or for a new seed, which it prints.
fn seeded_random() -> Result<Random> {
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let seed = number_from_environment("SHARDLOOM_SEED")?.map_or(now, |seed| seed as u64);
    println!("SHARDLOOM_SEED={seed}");
    Ok(Random::new(seed, 0))
}

#[test]
fn copies_every_row() -> Result<()> {
    for_each_cluster(|migration, _| migration.complete(0))
}

#[test]
fn survives_kills() -> Result<()> {
    if !Capability::all_available(&[Capability::Compiler]) {
        return Ok(());
    }
    let mut random = seeded_random()?;
    for_each_cluster(|migration, recording| {
        migration.interrupt(Interruption::Kill, &mut random)?;
        migration.verify_cluster(recording)
    })
}

#[test]
fn survives_disk_filling_midway() -> Result<()> {
    if !Capability::all_available(&[Capability::Compiler]) {
        return Ok(());
    }
    let mut random = seeded_random()?;
    for_each_cluster(|migration, _| migration.interrupt(Interruption::DiskFull, &mut random))
}

#[test]
fn survives_full_disk() -> Result<()> {
    for_each_cluster(|migration, _| {
        let data = migration.data(0);
        let Some(disk) = SmallDisk::mount(&data, SMALL_DISK_MIB)? else { return Ok(()) };
        migration.reset(0)?;
        for free_mib in TOO_LITTLE_MIB {
            let placeholder = data.join("placeholder");
            fs::write(&placeholder, vec![1; free_mib << 20])?;
            disk.fill()?;
            fs::remove_file(placeholder)?;
            let code = migration.attempt(0)?.and_then(|status| status.code());
            ensure!(
                code == Some(EXIT_DISK_FULL.into()),
                "with {free_mib} MiB free, the exit code is {code:?}"
            );
            disk.free()?;
        }
        migration.complete(0)
    })
}
