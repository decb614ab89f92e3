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
/// The key of a shard's meta record. The migration encodes it again, so only its presence is compared.
const META_KEY: &[u8] = b"z";

type Rows = BTreeMap<(GroupId, Vec<u8>), Vec<u8>>;

/// A stopped cluster, and an untouched copy of its data directories.
struct Migration {
    cluster: RecordedCluster,
    original: RecordedCluster,
}

impl Migration {
    fn unpack(recording: &Path) -> Result<Migration> {
        Ok(Migration {
            cluster: RecordedCluster::unpack(recording)?,
            original: RecordedCluster::unpack(recording)?,
        })
    }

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
        // In some recordings, only the first node had flushed its logs.
        ensure!(node > 0 || !expected.is_empty(), "the recording has no rows");
        let differs = |key: &&(GroupId, Vec<u8>)| expected.get(*key) != actual.get(*key);
        let difference = expected.keys().chain(actual.keys()).find(differs);
        ensure!(difference.is_none(), "node {node} differs in row {difference:?}");
        Ok(())
    }

    /// Interrupts a node's migration at `point`, and completes it. Returns whether it reached that point.
    fn interrupt(&mut self, node: usize, point: usize, interruption: Interruption) -> Result<bool> {
        let directory = tempfile::tempdir()?;
        let points = CrashPoints::compile(directory.path())?;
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
        Ok(status.is_some())
    }

    /// Interrupts the first node at random points, from the start of its migration to the end. Returns the
    /// first point after the end.
    fn interrupt_throughout(&mut self, interruption: Interruption, random: &mut Random) -> Result<usize> {
        let stride_max = number_from_environment("SHARDLOOM_STRIDE")?.unwrap_or(STRIDE_MAX).max(1);
        // The first point is early enough to be part of every migration.
        let (mut point, mut count) = (1 + random.below(stride_max.min(2)), 0);
        while self.interrupt(0, point, interruption)? {
            point += 1 + random.below(stride_max);
            count += 1;
        }
        ensure!(count > 0, "no migration was interrupted");
        println!("{count} migrations were interrupted before point {point}");
        Ok(point)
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

fn legacy_rows(data: &Path) -> Result<Rows> {
    // sled writes to a database when it opens it.
    let scratch = tempfile::tempdir()?;
    let database = scratch.path().join("state.db");
    copy(&data.join("state.db"), &database)?;
    let state = LegacyState::open(&database, 0, &disk_space(data)?)?;
    ensure!(state.damaged_groups().is_empty(), "the recording is damaged");
    let mut rows = Rows::new();
    state.for_each_row(|group, key, value| {
        match key {
            b"m" => rows.insert((group, META_KEY.to_vec()), Vec::new()),
            // The sizes of workloads become part of the meta record.
            [b'w', ..] => None,
            _ => rows.insert((group, key.to_vec()), value.to_vec()),
        };
        Ok(())
    })?;
    Ok(rows)
}

pub(crate) fn open_state(data: &Path) -> Result<StateStore> {
    Ok(StateStore::open(&data.join("state"), &disk_space(data)?, StoreOptions::default())?)
}

fn migrated_rows(data: &Path) -> Result<Rows> {
    let store = open_state(data)?;
    let mut rows = Rows::new();
    for group in store.groups() {
        for (key, value) in store.scan(group, Scan::ALL)? {
            rows.insert((group, key.to_vec()), if key == META_KEY { Vec::new() } else { value.to_vec() });
        }
    }
    Ok(rows)
}

/// Runs a test on every recorded cluster that has a `state.db`.
fn for_each_cluster(test: impl FnMut(&mut Migration, &Path) -> Result<()>) -> Result<()> {
    for_each_of(&[builds()?, recorded(PENDING_WORK)?, recorded(FEATURES)?].concat(), test)
}

/// Runs a test on each of `recordings` that has a `state.db`.
fn for_each_of(
    recordings: &[PathBuf],
    mut test: impl FnMut(&mut Migration, &Path) -> Result<()>,
) -> Result<()> {
    let mut count = 0;
    for recording in recordings {
        let archive = recording.join("nodes.tar.gz");
        if tool::run("tar", &["--list", "--file", &archive.to_string_lossy()])?.contains("/state.db/") {
            let mut migration = Migration::unpack(recording)?;
            let result = test(&mut migration, recording);
            result.with_context(|| format!("{}\n{}", recording.display(), migration.cluster.logs()))?;
            count += 1;
        }
    }
    ensure!(count > 0, "no recording has a state.db");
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
    // These recordings have the most rows. The long tests cover all of them.
    for_each_of(&recorded(FEATURES)?, |migration, _| migration.complete(0))
}

/// A short form of [`survives_kills`], with one node of the largest recording.
#[test]
fn restarts_after_kill() -> Result<()> {
    if !Capability::all_available(&[Capability::Compiler]) {
        return Ok(());
    }
    let mut random = seeded_random()?;
    for_each_of(&recorded(FEATURES)?, |migration, _| {
        migration.interrupt_throughout(Interruption::Kill, &mut random).map(drop)
    })
}

#[test]
fn survives_kills() -> Result<()> {
    if !Capability::all_available(&[Capability::Compiler]) {
        return Ok(());
    }
    let mut random = seeded_random()?;
    for_each_cluster(|migration, recording| {
        let end = migration.interrupt_throughout(Interruption::Kill, &mut random)?;
        for node in 1..migration.cluster.nodes.len() {
            migration.interrupt(node, 1 + random.below(end), Interruption::Kill)?;
        }
        migration.verify_cluster(recording)
    })
}

#[test]
fn survives_disk_filling_midway() -> Result<()> {
    if !Capability::all_available(&[Capability::Compiler]) {
        return Ok(());
    }
    let mut random = seeded_random()?;
    for_each_cluster(|migration, _| {
        migration.interrupt_throughout(Interruption::DiskFull, &mut random).map(drop)
    })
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
