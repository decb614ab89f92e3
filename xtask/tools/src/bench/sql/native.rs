//! Native SQLite through Python's `sqlite3` module, which saves the workspace a C build.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;
use xtask::wasm_target::output;

use super::schema;

/// A database file with the benchmark's table.
pub(super) struct NativeDatabase(TempDir);

impl NativeDatabase {
    pub(super) fn create(rows: u64) -> Result<NativeDatabase> {
        let database = NativeDatabase(TempDir::new()?);
        let version = database.run(&json!({ "scripts": schema::setup(rows) }))?;
        eprintln!("native SQLite {version}");
        Ok(database)
    }

    /// Cycles through the steps, and returns their latencies.
    pub(super) fn measure(&self, steps: &[Value], seconds: u64) -> Result<Vec<Duration>> {
        let nanoseconds: Vec<u64> =
            serde_json::from_str(&self.run(&json!({ "steps": steps, "seconds": seconds }))?)?;
        Ok(nanoseconds.into_iter().map(Duration::from_nanos).collect())
    }

    fn run(&self, job: &Value) -> Result<String> {
        std::fs::write(self.0.path().join("job.json"), job.to_string())?;
        output(Command::new("python3").args(["-c", include_str!("native.py")]).current_dir(self.0.path()))
    }
}
