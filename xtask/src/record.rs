//! `cargo xtask record`: keeps what a released build writes and answers, for `tests/compatibility`.

use anyhow::{Result, ensure};
use clap::Args;
use shardloom_compatibility::{UNDER_WAY, record, record_under_way, recordings};

/// Record what a released build writes and answers; SHARDLOOM_BIN names its binary.
#[derive(Args)]
pub(crate) struct Record {
    /// The commit that it was built from.
    commit: String,
    /// Record a cluster whose messages and timers have not run yet, in place of the other one.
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
        let into = recordings().join(&self.commit);
        if self.under_way {
            record_under_way(&into.join(UNDER_WAY))?
        } else {
            record(&into)?
        }
        println!("{} has what this build has written and answered", into.display());
        Ok(())
    }
}
