//! Records the data and replies of released builds, so that later builds can be checked against them.
//!
//! `recorded/COMMIT/` contains the recording of one build:
//!
//! | file | holds |
//! |---|---|
//! | `nodes.tar.gz` | the data directories of a three-node cluster after a clean shutdown |
//! | `backup.tar.gz` | a backup of it |
//! | `exchanges.json` | requests, each with the reply of that build |
//! | `under-way/` | nodes and backup of another cluster, whose messages and timers have not run yet |
//! | `features/` | nodes and backup of a cluster with feeds, calendar timers, large and expiring values |
//! | `components.tar.gz` | one handler per language, built with that build's SDKs |
//!
//! `cargo xtask record COMMIT` creates them with the binary that `SHARDLOOM_BIN` names.

mod components;
mod exchange;
mod features;
mod pending_work;
mod record;
mod tarball;

use std::path::PathBuf;

use anyhow::Result;
use shardloom_harness::artefacts;

pub use components::{COMPONENTS, record_components, verify_components};
pub use exchange::{Exchange, collect_exchanges, find_regressions};
pub use features::{FEATURES, record_features, verify_features, verify_feed_resumes};
pub use pending_work::{PENDING_WORK, record_pending_work, verify_pending_work};
pub use record::{KEYS, WORKLOAD, record};
pub use tarball::unpack;

/// Returns the directory that has one subdirectory per recording.
pub fn recordings() -> PathBuf {
    artefacts::workspace().join("tests/compatibility/recorded")
}

/// Returns the directories of all recordings, sorted by name.
pub fn builds() -> Result<Vec<PathBuf>> {
    let mut builds: Vec<PathBuf> =
        std::fs::read_dir(recordings())?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    builds.sort();
    Ok(builds)
}
