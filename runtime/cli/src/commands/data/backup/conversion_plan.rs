//! The plan that `to-objects` saves in its directory before undeploying, so that it can resume after an
//! interruption.

use std::fs::File;
use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use shardloom_backup::dir::BackupDir;
use shardloom_protocol::saved::SavedWorkload;

const FILE: &str = "to-objects.json";

/// The workload as it was deployed before the conversion.
#[derive(Serialize, Deserialize)]
pub(crate) struct ConversionPlan {
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) was_paused: bool,
    pub(crate) kept: SavedWorkload,
    /// The token of the operation, or `None` if the cluster was below format level 10.
    #[serde(default)]
    pub(crate) token: Option<u64>,
}

impl ConversionPlan {
    /// Reads the plan in `directory`, if there is a complete one.
    pub(crate) fn read(directory: &Path) -> Option<ConversionPlan> {
        serde_json::from_reader(File::open(directory.join(FILE)).ok()?).ok()
    }

    pub(crate) fn write(&self, directory: &BackupDir) -> anyhow::Result<()> {
        directory.write(FILE.into(), |file| serde_json::to_writer(file, self).context(FILE)).map(drop)
    }

    pub(crate) fn remove(directory: &BackupDir) -> anyhow::Result<()> {
        directory.remove(FILE)
    }
}
