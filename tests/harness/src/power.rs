//! Simulates a simultaneous power loss on all nodes, which loses all unsynced writes.
//!
//! Each node's data is on a file system image. The processes are paused together, and the images are made
//! immutable and copied without a sync. Unsynced writes are then in the kernel's page cache but not in the
//! copies. Finally the processes are killed and the copies replace the images, so each node finds what a disk
//! would retain after a power loss.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::cluster::Cluster;
use crate::mount::{Mount, image_path};
use crate::tool::run;

/// The maximum number of attempts to copy an image that keeps changing.
const COPIES_MAX: usize = 10;
/// A marker file that is never synced.
const UNSYNCED: &str = "unsynced";
const UNSYNCED_CONTENTS: &str = "Who reads this after the cut has read what no disk was told to keep.";

/// Cuts the power of all nodes. [`Cluster::restart`] then starts each from the data that its disk retained.
///
/// The nodes must use [`DiskKind::Ext4Image`](crate::mount::DiskKind::Ext4Image). Fails if the unsynced
/// marker file survives, because the cut then had no effect.
pub fn cut(cluster: &mut Cluster) -> Result<()> {
    let nodes: Vec<usize> = (0..cluster.size()).collect();
    nodes.iter().try_for_each(|index| {
        fs::write(cluster.node(*index).data_directory().join(UNSYNCED), UNSYNCED_CONTENTS)
    })?;
    nodes.iter().try_for_each(|index| cluster.node(*index).start_pause())?;
    let images: Vec<PathBuf> =
        nodes.iter().map(|index| image_path(&cluster.node(*index).data_directory())).collect();
    let frozen: Vec<FrozenImage> = images.into_iter().map(FrozenImage::new).collect::<Result<_>>()?;
    nodes.iter().try_for_each(|index| cluster.node(*index).wait_until_paused())?;
    for index in &nodes {
        let image = image_path(&cluster.node(*index).data_directory());
        copy(&image, &image.with_extension("cut")).with_context(|| format!("the image of node {index}"))?;
    }
    nodes.iter().try_for_each(|index| cluster.kill(*index))?;
    for (index, frozen) in nodes.iter().zip(frozen) {
        let data = cluster.node(*index).data_directory();
        let image = image_path(&data);
        let mount = cluster.mount_mut(*index).take().context("the node's data is not on a disk image")?;
        mount.unmount()?;
        drop(frozen);
        fs::rename(image.with_extension("cut"), &image)?;
        *cluster.mount_mut(*index) = Some(Mount::image(&image, &data)?);
        let has_survived =
            fs::read_to_string(data.join(UNSYNCED)).is_ok_and(|text| text == UNSYNCED_CONTENTS);
        ensure!(
            !has_survived,
            "the image of node {index} holds unsynced data, so the power loss had no effect"
        );
    }
    Ok(())
}

/// An image that rejects writes, even through open handles. Otherwise the kernel would keep writing back old
/// dirty pages.
struct FrozenImage {
    image: PathBuf,
}

impl FrozenImage {
    fn new(image: PathBuf) -> Result<Self> {
        run("chattr", &["+i", &image.to_string_lossy()])?;
        Ok(Self { image })
    }
}

impl Drop for FrozenImage {
    fn drop(&mut self) {
        // A failure here surfaces when the image is removed.
        let _ = run("chattr", &["-i", &self.image.to_string_lossy()]);
    }
}

/// Checks that an image can be made immutable.
pub(crate) fn probe(image: &Path) -> Result<()> {
    FrozenImage::new(image.to_owned()).map(drop)
}

/// Syncs all writes so far to the images, as background writeback eventually would. A later cut loses only
/// newer writes.
pub fn sync_all(cluster: &Cluster) -> Result<()> {
    let sync = |data: PathBuf| run("sync", &["--file-system", &data.to_string_lossy()]).map(drop);
    cluster.data_directories().into_iter().try_for_each(sync)
}

/// Takes a consistent copy of an image. If the copy equals the original afterwards, no block changed between
/// the two reads, so it is a snapshot as of the end of the copying.
fn copy(image: &Path, to: &Path) -> Result<()> {
    let (from, to) = (image.to_string_lossy(), to.to_string_lossy());
    for _ in 0..COPIES_MAX {
        run("cp", &["--sparse=always", &from, &to])?;
        if run("cmp", &["-s", &from, &to]).is_ok() {
            return Ok(());
        }
    }
    bail!("the image changed during each of {COPIES_MAX} copies")
}
