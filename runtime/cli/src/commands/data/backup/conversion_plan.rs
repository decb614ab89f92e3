//! The plan that `to-objects` saves in its directory before undeploying, so that it can resume after an
//! interruption.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use shardloom_api::operations::OperationState;
use shardloom_backup::dir::BackupDir;
use shardloom_protocol::saved::SavedWorkload;

use crate::client::Client;
use crate::operation_client;

const FILE: &str = "to-objects.json";

/// The workload as it was deployed before the conversion.
#[derive(Serialize, Deserialize)]
pub(crate) struct ConversionPlan {
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) kept: SavedWorkload,
    /// The token of the operation.
    pub(crate) token: u64,
    /// The patterns, as command-line options.
    pub(crate) options: Vec<String>,
}

impl ConversionPlan {
    /// Reads the plan in `directory`, if there is a complete one.
    pub(crate) fn read(directory: &Path) -> Option<ConversionPlan> {
        serde_json::from_reader(File::open(directory.join(FILE)).ok()?).ok()
    }

    /// Fails if `path` is in use, or has files other than a plan.
    pub(crate) fn check_directory(path: &Path) -> anyhow::Result<()> {
        BackupDir::check_unused(path, &[FILE])
    }

    /// Saves the plan in a new directory, or in that of a run that was interrupted before it saved any state.
    ///
    /// That run's request to start may still be in flight. An identical conversion therefore takes over its
    /// token, so that both requests refer to one operation.
    pub(crate) fn save(&mut self, client: &Client, path: &Path) -> anyhow::Result<BackupDir> {
        let directory = BackupDir::create_beside(path, &[FILE])?;
        if let Some(earlier) = ConversionPlan::read(path) {
            ensure!(
                earlier.cluster == self.cluster && earlier.name == self.name,
                "{} belongs to a conversion of {} in cluster {}; use a new directory",
                path.display(),
                earlier.name,
                earlier.cluster
            );
            let operations = operation_client::list(client)?.operations;
            match operations.iter().find(|operation| operation.token == Some(earlier.token)) {
                Some(operation) if operation.state == OperationState::Running => bail!(
                    "an earlier run has started this conversion; run `shardloom operations resume {}`",
                    operation.summary.id
                ),
                None if earlier.kept == self.kept && earlier.options == self.options => {
                    self.token = earlier.token;
                    return Ok(directory);
                }
                _ => {}
            }
        }
        directory.write(FILE.into(), |file| serde_json::to_writer(file, self).context(FILE))?;
        Ok(directory)
    }

    pub(crate) fn remove(directory: &BackupDir) -> anyhow::Result<()> {
        directory.remove(FILE)
    }
}
