//! `shardloom test-host`: the host for handler unit tests. An SDK runs the handler in its own language, and
//! forwards each import to this process as one request line and one reply line. `sdk/WORLD.md` specifies the
//! protocol.

mod codec;
mod crypto;
mod imports;
mod session;
mod sockets;
mod sql;

use std::io::{BufRead, Write, stdin, stdout};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};

use crate::project::{PROJECT_FILE, Project};
use session::TestSession;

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

/// The workload name and spec that a project deploys.
struct ProjectWorkload {
    name: String,
    spec: WorkloadSpec,
}

impl TestHostCommand {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let candidates = [Some(PathBuf::from(".")), self.near];
        let project = candidates.iter().flatten().find_map(|start| find_project(start));
        let mut session = TestSession::new(project.as_deref().map(load_workload).transpose()?);
        let mut replies = stdout().lock();
        for line in stdin().lock().lines() {
            replies
                .write_all(session.handle_line(&line.context("cannot read standard input")?).as_bytes())?;
            replies.flush()?;
        }
        Ok(())
    }
}

/// Returns the nearest project directory at or above `start`.
fn find_project(start: &Path) -> Option<PathBuf> {
    let start = start.canonicalize().ok()?;
    start.ancestors().find(|directory| directory.join(PROJECT_FILE).is_file()).map(Path::to_path_buf)
}

fn load_workload(directory: &Path) -> anyhow::Result<ProjectWorkload> {
    let Project { name, mut deploy, .. } = Project::open(directory)?;
    if deploy.key_from != Some(KeyFrom::None) {
        // The default of a first deploy.
        deploy.state_scope.get_or_insert(StateScope::Object);
    }
    // No component runs here, so the digest is a placeholder.
    let spec = deploy.into_spec(Digest([0; 32]));
    Ok(ProjectWorkload {
        name,
        spec: spec.with_context(|| directory.join(PROJECT_FILE).display().to_string())?,
    })
}
