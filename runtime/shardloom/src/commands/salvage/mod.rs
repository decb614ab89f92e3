//! `shardloom salvage`: lists a stopped node's tables and shards, and saves the readable shards as a backup.

mod backup;
mod metadata;
mod placement;
mod report;

use std::path::{self, Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, ensure};
use clap::Args;
use shardloom_backup::dir::BackupDir;
use shardloom_cli::{Global, progress};
use shardloom_cluster::salvage::SalvagedNode;

use self::metadata::Metadata;
use self::report::Report;

/// Follows the error of a node that exits because of damage.
pub(super) const ADVICE: &str =
    "If no other node has this data, `shardloom salvage --data DIR` shows how much can be recovered";

/// Save a stopped node's readable shards as a backup.
///
/// Verifies the tables and the write-ahead log, and lists the condition of each table and shard. The data
/// directory is never changed, and may be read-only. Damaged tables need temporary space in `TMPDIR`.
///
/// Use this if a node cannot start and no other node has its data. Restore the backup into a new cluster.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom salvage --data /var/lib/shardloom
  shardloom salvage --data /var/lib/shardloom --to ./salvaged")]
pub(super) struct Salvage {
    /// Data directory of the stopped node.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Write a backup to this directory, which must be empty or not exist.
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
}

impl Salvage {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        self.check_paths()?;
        let scratch = tempfile::Builder::new().prefix("shardloom-salvage-").tempdir()?;
        let wait = progress::spinner("verifying the log and the tables");
        let node = SalvagedNode::open(&self.data, scratch.path())?;
        let mut report = Report::new(&node)?;
        let metadata = Metadata::recover(&node, &self.data, &mut report);
        wait.finish_and_clear();
        if let Some(path) = self.to {
            ensure!(report.has_state(), "no shard can be salvaged; run the command without --to for details");
            backup::write(&node, &metadata, &BackupDir::create(&path)?, &mut report)?;
            report.directory = Some(path.display().to_string());
        }
        global.output().print(&serde_json::to_value(&report)?, || report.to_text())
    }

    fn check_paths(&self) -> anyhow::Result<()> {
        let name = self.data.display();
        check_data_directory(&self.data)?;
        let data = fs::canonicalize(&self.data)?;
        ensure!(
            !data.join("state.db").exists(),
            "{name} has the state.db of an earlier release, which cannot be salvaged"
        );
        for output in self.to.iter().chain([&env::temp_dir()]) {
            ensure!(
                !is_inside(output, &data)?,
                "{} is inside the data directory, which must not change",
                output.display()
            );
        }
        Ok(())
    }
}

fn is_inside(path: &Path, directory: &Path) -> anyhow::Result<bool> {
    let existing = path::absolute(path)?.ancestors().find_map(|ancestor| fs::canonicalize(ancestor).ok());
    Ok(existing.is_some_and(|existing| existing.starts_with(directory)))
}

/// Rejects a mistyped path.
pub(super) fn check_data_directory(data: &Path) -> anyhow::Result<()> {
    let name = data.display();
    fs::read_dir(data).with_context(|| format!("cannot read {name}"))?;
    ensure!(
        data.join("wal").is_dir() || data.join("state").is_dir(),
        "{name} is not a node's data directory: it has neither wal/ nor state/"
    );
    Ok(())
}
