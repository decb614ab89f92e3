//! `cargo xtask record`: saves a released build's data, replies and components for `tests/compatibility`.

use anyhow::{Context, Result, ensure};
use clap::Args;
use shardloom_compatibility::{CLUSTERS, LANGUAGES, record, record_components, recordings};

/// Record a released build. SHARDLOOM_BIN names its binary, and SHARDLOOM_GUESTS its components.
#[derive(Args)]
pub(crate) struct Record {
    /// The commit that it was built from.
    commit: String,
    /// The clusters to record.
    #[arg(long, value_delimiter = ',', value_parser = CLUSTERS, default_values = CLUSTERS)]
    clusters: Vec<String>,
    /// Also record the conformance handlers in these languages, to cover imports that no recording has.
    #[arg(long, value_delimiter = ',', value_parser = LANGUAGES)]
    handlers: Vec<String>,
}

impl Record {
    pub(crate) fn run(self) -> Result<()> {
        ensure!(
            std::env::var_os("SHARDLOOM_BIN").is_some(),
            "SHARDLOOM_BIN must name the binary that was built from {}",
            self.commit
        );
        let destination = recordings().join(&self.commit);
        for cluster in &self.clusters {
            record(cluster, &destination).with_context(|| format!("recording {cluster}"))?;
        }
        if !self.handlers.is_empty() {
            record_components(&destination, &self.handlers)?;
        }
        println!("recorded in {}", destination.display());
        Ok(())
    }
}
