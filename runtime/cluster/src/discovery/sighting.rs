//! Records that an unjoined node has found a cluster. It then takes no part in bootstrapping another one,
//! even if all members stop, as they do for a repair.

use std::path::{Path, PathBuf};

use shardloom_store::DataDirError;
use shardloom_store::data_dir::write_durably;

const FILE: &str = "found-cluster";
const CONTENTS: &str =
    "This node has found a cluster. Delete this file to let it bootstrap a new, empty one.\n";

/// The record is a file, so that an operator can delete it while the node waits.
#[derive(Clone)]
pub(crate) struct ClusterSighting(PathBuf);

impl ClusterSighting {
    pub(crate) fn in_directory(data: &Path) -> ClusterSighting {
        ClusterSighting(data.join(FILE))
    }

    /// Blocks on disk I/O.
    pub(super) fn record(&self) -> Result<(), DataDirError> {
        if self.0.exists() { Ok(()) } else { write_durably(&self.0, CONTENTS.as_bytes(), 0o600) }
    }

    /// Returns the reason why this node must not bootstrap, if there is one.
    pub(super) fn objection(&self) -> Option<String> {
        self.0.try_exists().unwrap_or(true).then(|| {
            format!(
                "has found a cluster before, and waits for its members. To bootstrap a new, empty cluster \
                 instead, delete {} on that node",
                self.0.display()
            )
        })
    }
}
