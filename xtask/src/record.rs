//! `cargo xtask record`: saves a released build's data, replies and components for `tests/compatibility`.

use anyhow::{Result, ensure};
use clap::Args;
use shardloom_compatibility::{
    FEATURES, PENDING_WORK, record, record_components, record_features, record_pending_work, recordings,
};

/// Record a released build. SHARDLOOM_BIN names its binary, and SHARDLOOM_GUESTS its components.
#[derive(Args)]
pub(crate) struct Record {
    /// The commit that it was built from.
    commit: String,
    /// Record only the cluster with pending messages and timers.
    #[arg(long)]
    under_way: bool,
}

impl Record {
    pub(crate) fn run(self) -> Result<()> {
        ensure!(
            std::env::var_os("SHARDLOOM_BIN").is_some(),
            "SHARDLOOM_BIN must name the binary that was built from {}",
            self.commit
        );
        let destination = recordings().join(&self.commit);
        record_pending_work(&destination.join(PENDING_WORK))?;
        if !self.under_way {
            record(&destination)?;
            record_features(&destination.join(FEATURES))?;
            record_components(&destination)?;
        }
        println!("recorded in {}", destination.display());
        Ok(())
    }
}
