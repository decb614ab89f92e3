//! `shardloom test-host`: the host for handler unit tests. An SDK runs the handler in its own language, and
//! forwards each import to this process as one request line and one reply line. `sdk/WORLD.md` specifies the
//! protocol.

mod codec;
mod crypto;
mod imports;
mod intl;
mod project;
mod session;
mod sockets;
mod sql;

use std::io::{BufRead, Write, stdin, stdout};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;

use project::ProjectWorkload;
use session::TestSessions;

/// Run the test host for handler unit tests.
///
/// The test host applies the same rules as a cluster. The SDK test libraries start it automatically.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom test-host < /dev/null")]
pub struct TestHostCommand {
    /// Fallback project directory, used if the current directory is not inside a project.
    ///
    /// The project's `shardloom.toml` provides the workload name, state scope, limits, grants and
    /// configuration.
    #[arg(value_name = "DIRECTORY")]
    near: Option<PathBuf>,
}

impl TestHostCommand {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let project = match (ProjectWorkload::find(Path::new("."))?, &self.near) {
            (None, Some(near)) => ProjectWorkload::find(near)?,
            (project, _) => project,
        };
        let mut session = TestSessions::new(project);
        let mut replies = stdout().lock();
        for line in stdin().lock().lines() {
            replies
                .write_all(session.handle_line(&line.context("cannot read standard input")?).as_bytes())?;
            replies.flush()?;
        }
        Ok(())
    }
}
