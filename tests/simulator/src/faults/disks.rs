//! Power cuts, full disks and damaged sectors.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use shardloom_harness::process::NodeProcess;
use shardloom_harness::random::Random;
use shardloom_harness::{disk_filler, until};
use shardloom_preload::journal::Journal;
use shardloom_preload::random::Generator;
use shardloom_preload::world::{Effect, SECTOR_BYTES, Sector};
use shardloom_preload::{log, world};

use super::sleep_up_to;
use crate::plan::FaultKind;

/// The directories whose files are damaged. The state engine has the most kinds of file.
const DIRECTORIES: [&str; 7] = ["state", "state", "state", "wal", "raft.db", "gossip.db", "components"];
/// The part of a file in which a sector is damaged. The rest of a larger file is mostly unused.
const DAMAGED_BYTES_MAX: usize = 1 << 20;
/// A flush of the state engine has about this many syncs.
const FLUSH_SYNCS: usize = 6;
/// Each client makes several calls in this time.
const ACCUMULATION_MAX: Duration = Duration::from_secs(1);
/// A node with writes flushes within this time.
const FLUSH_INTERVAL: Duration = Duration::from_secs(11);

/// Lets a node run until it is in the middle of a flush, a merge or a similar sequence of syncs.
pub(crate) fn pause_between_syncs(node: usize, random: &mut Random) {
    let countdown = &world().machines[node].syncs_until_pause;
    countdown.set(1 + random.below(FLUSH_SYNCS) as u64);
    // An idle or stopped node never gets there.
    let _ = until("a sync", FLUSH_INTERVAL, || {
        ensure!(countdown.get() == 0);
        Ok(())
    });
    countdown.take();
}

/// Delays the syncs of these nodes for a moment, so that a power cut has more to lose.
pub(crate) fn accumulate_unsynced(nodes: &[usize], random: &mut Random) {
    let set_hanging = |hangs| nodes.iter().for_each(|node| world().machines[*node].syncs_hang.set(hangs));
    set_hanging(true);
    sleep_up_to(random, ACCUMULATION_MAX);
    set_hanging(false);
}

/// Kills a node, discards a part of its unsynced changes, and restarts its monotonic clock.
pub(crate) fn cut_power(node: &mut NodeProcess, random: &mut Random) -> Result<()> {
    if node.is_started() {
        node.kill()?;
    }
    world().machines[node.index].booted_at.set(world().now.get());
    if !node.data_directory().exists() {
        return Ok(());
    }
    for loss in Journal::open(&node.data_directory())?.cut_power(&Generator::new(random.next_u64()))? {
        world().count(Effect::ChangeUndone);
        log("disk", &format!("node-{} loses {loss}", node.index + 1));
    }
    Ok(())
}

/// Ends a full disk.
pub(crate) fn free_space(node: &NodeProcess) -> Result<()> {
    if node.log_tail().contains(" full") {
        world().count(Effect::DiskReportedFull);
    }
    disk_filler::free(&node.data_directory())
}

/// Returns whether a line of a node's log says that its disk has lost data.
pub(crate) fn reports_own_damage(line: &str) -> bool {
    let has_any = |parts: &[&str]| parts.iter().any(|part| line.contains(part));
    has_any(&["shardloom_store", "shardloom_cluster::shards::state", "shardloom_cluster::start"])
   && has_any(&["damaged", "corrupt", "lost its logs", "missing entries"])
   // A crash between the renames of the two manifests leaves one of them outdated.
   && !line.contains("outdated")
}

/// Confines damage to one of the two copies of a node's identity. No peer has a third, so a node that loses
/// both must be replaced by an operator.
#[derive(Default)]
pub(crate) struct IdentityGuard {
    /// Whether the damaged copy is the spare one. `None` while both are intact.
    is_spare_damaged: Option<bool>,
}

impl IdentityGuard {
    /// Returns whether to damage a file, whose path is relative to the data directory.
    fn admit(&mut self, path: &Path) -> bool {
        let is_spare = path.ends_with("copy");
        !path.starts_with("gossip.db") || *self.is_spare_damaged.get_or_insert(is_spare) == is_spare
    }
}

/// Makes a sector that holds data unreadable, or flips one of its bits. Returns its location.
pub(crate) fn damage(
    kind: FaultKind,
    node: &NodeProcess,
    identity: &mut IdentityGuard,
    random: &mut Random,
) -> Result<String> {
    let directory = *random.pick(&DIRECTORIES);
    let candidates = used_sectors(&node.data_directory().join(directory))?;
    if candidates.is_empty() {
        return Ok(format!("nothing in {directory}"));
    }
    let (path, sectors) = random.pick(&candidates);
    let relative_path = path.strip_prefix(node.data_directory())?;
    if !identity.admit(relative_path) {
        return Ok(format!("nothing in {directory}, whose other copy was damaged"));
    }
    let (file, index) = (File::options().read(true).write(true).open(path)?, *random.pick(sectors));
    let (machine, metadata) = (&world().machines[node.index], file.metadata()?);
    let (sector, mut offset) = (Sector { inode: metadata.ino(), index }, index * SECTOR_BYTES);
    if kind == FaultKind::BadSector {
        machine.unreadable_sector.set(sector);
    } else {
        offset += random.below(SECTOR_BYTES.min(metadata.len() - offset) as usize) as u64;
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset)?;
        file.write_all_at(&[byte[0] ^ (1 << random.below(8))], offset)?;
        machine.corrupt_sector.set(sector);
    }
    Ok(format!("offset {offset} of {}", relative_path.display()))
}

/// Lists the files that hold data, each with its sectors that are not all zeros.
fn used_sectors(directory: &Path) -> Result<Vec<(PathBuf, Vec<u64>)>> {
    let (mut files, mut buffer) = (Vec::new(), vec![0; DAMAGED_BYTES_MAX]);
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in paths.filter(|path| path.is_file()) {
        let length = File::open(&path)?.read_at(&mut buffer, 0)?;
        let sectors = (0..).zip(buffer[..length].chunks(SECTOR_BYTES as usize));
        let used = sectors.filter(|(_, bytes)| *bytes != [0; SECTOR_BYTES as usize]);
        files.push((path, Vec::from_iter(used.map(|(index, _)| index))));
    }
    files.retain(|(_, sectors)| !sectors.is_empty());
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_identity_copy_stays_intact() {
        for [first, second] in [["gossip.db/db", "gossip.db/copy"], ["gossip.db/copy", "gossip.db/conf"]] {
            let mut guard = IdentityGuard::default();
            for path in ["raft.db/db", first, "raft.db/copy", first] {
                assert!(guard.admit(Path::new(path)), "{path}");
            }
            assert!(!guard.admit(Path::new(second)), "{second}");
        }
    }
}
