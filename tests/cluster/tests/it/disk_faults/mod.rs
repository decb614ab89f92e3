//! Damage to the files of a data directory. `full_disk` covers the lack of space.

mod matrix;
mod salvage;

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, tool};

use crate::corruption::{put_all, wait_until_flushed};

const SECTOR_BYTES: u64 = 4096;
const SHARDS: u32 = 4;

fn options(nodes: usize) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: SHARDS, ..ClusterOptions::new(nodes)? })
}

fn with_flushed_state(nodes: usize, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(options(nodes), |cluster| {
        cluster.deploy("kv", "kv", &["--state-scope=object"])?;
        cluster.call(0, "kv", "deleted", "put", b"old")?.ensure_ok()?;
        cluster.cli(&["undeploy", "kv", "--delete-state"])?;
        cluster.deploy("kv", "kv", &["--state-scope=object"])?;
        put_all(cluster, 8)?;
        wait_until_flushed(cluster)?;
        test(cluster)
    });
}

/// Returns the files that match a pattern and are not empty, the largest last.
fn find(data: &Path, pattern: &str) -> Result<Vec<PathBuf>> {
    let data = data.display().to_string();
    let listing = tool::run(
        "find",
        &[&data, "-ignore_readdir_race", "-type", "f", "-size", "+0", "-path", &format!("{data}/{pattern}")],
    )?;
    let mut files = Vec::from_iter(listing.lines().map(PathBuf::from));
    files.sort_by_cached_key(|file| file.metadata().map_or(0, |metadata| metadata.len()));
    Ok(files)
}

fn largest(data: &Path, pattern: &str) -> Result<PathBuf> {
    find(data, pattern)?.pop().with_context(|| format!("no file {pattern}"))
}

/// Returns the offset of the median sector among those that hold data, or the middle of a smaller file.
fn middle_of_data(file: &Path) -> Result<u64> {
    let bytes = fs::read(file)?;
    let sectors = (0..).step_by(SECTOR_BYTES as usize).zip(bytes.chunks(SECTOR_BYTES as usize));
    let used = Vec::from_iter(sectors.filter(|(_, sector)| **sector != [0; SECTOR_BYTES as usize]));
    Ok(used.get(used.len() / 2).map_or(0, |(offset, sector)| offset + sector.len() as u64 / 2))
}

fn zero_sector(file: &Path, offset: u64) -> Result<()> {
    let start = offset - offset % SECTOR_BYTES;
    let zeros = vec![0; SECTOR_BYTES.min(file.metadata()?.len() - start) as usize];
    Ok(File::options().write(true).open(file)?.write_all_at(&zeros, start)?)
}

fn truncate(file: &Path, length: u64) -> Result<()> {
    Ok(File::options().write(true).open(file)?.set_len(length)?)
}
