//! The Helm chart, with the version of the binary.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;

use super::archive::{FileTree, gzip};

/// The chart's source directory.
const CHART: &str = "xtask/package/chart";

/// Builds the chart, and returns its file name and contents.
pub(super) fn build(version: &str, time: u64) -> Result<(String, Vec<u8>)> {
    let mut files = FileTree::default();
    let root = artefacts::workspace().join(CHART);
    collect(&root, &root, &mut files)?;
    let metadata = fs::read_to_string(root.join("Chart.yaml")).context("Chart.yaml")?;
    ensure!(metadata.contains("ersion: 0.0.0\n"), "Chart.yaml has no place for the version");
    files.add_file("Chart.yaml", metadata.replace("ersion: 0.0.0\n", &format!("ersion: {version}\n")));
    let archive = files.with_prefix("shardloom").tar(time)?;
    Ok((format!("shardloom-{version}.tgz"), gzip(&archive)?))
}

fn collect(root: &Path, at: &Path, files: &mut FileTree) -> Result<()> {
    for entry in fs::read_dir(at).with_context(|| at.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            collect(root, &path, files)?;
        } else {
            let bytes = fs::read(&path).with_context(|| path.display().to_string())?;
            files.add_file(&path.strip_prefix(root)?.display().to_string(), bytes);
        }
    }
    Ok(())
}
