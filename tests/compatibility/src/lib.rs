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
//! | `tables/` | a node whose rows are all in table files, and its backup |
//! | `sql/` | a node with SQL databases and applied migrations, and its backup |
//! | `application/` | a node with a gateway and its classes, and its backup |
//! | `wrangler/` | a node with a Durable Object that has values, SQL and an alarm, and its backup |
//! | `history/` | a node with restore points and a fence, and its backup |
//! | `workflow-typescript/`, `workflow-strict/`, `workflow-python/` | a node with waiting workflow runs, and its backup |
//! | `*/bucket.tar.gz` | the objects of a backup in a bucket |
//! | `components.tar.gz` | conformance handlers, built with that build's SDKs |
//!
//! `components/` holds the deployed components, which all archives share.
//!
//! `cargo xtask record COMMIT` creates a recording with the binary that `SHARDLOOM_BIN` names.

mod application;
mod backup;
mod components;
mod exchange;
mod features;
mod history;
mod nodes;
mod pending_work;
mod record;
mod sql;
mod tables;
mod tarball;
mod workflows;
mod wrangler;

use std::path::PathBuf;

use anyhow::Result;
use shardloom_harness::artefacts;

pub use application::{APPLICATION, verify_application};
pub use backup::{BUCKET_ARCHIVE, restore_bucket, restore_directory};
pub use components::{COMPONENTS, LANGUAGES, record_components, verify_components};
pub use exchange::{Exchange, collect_exchanges, find_regressions};
pub use features::{FEATURES, verify_features, verify_feed_resumes};
pub use history::{HISTORY, history_age_seconds, verify_history, verify_history_backup};
pub use nodes::{COMPILE_FLAGS, single_node};
pub use pending_work::{PENDING_WORK, verify_pending_work};
pub use record::{CLUSTERS, KEYS, WORKLOAD, record};
pub use sql::{SQL, verify_sql};
pub use tables::{ROW_PREFIX, TABLES, table_rows, verify_tables};
pub use tarball::{components_in, unpack};
pub use workflows::{
    PYTHON_WORKFLOW, STRICT_WORKFLOW, TYPESCRIPT_WORKFLOW, verify_rebuilt_workflow, verify_workflow,
};
pub use wrangler::{WRANGLER, verify_wrangler};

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
