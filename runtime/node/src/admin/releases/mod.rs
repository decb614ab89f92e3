//! Changes all workloads of an application with one control log entry. Each workload passes the same checks
//! as when it is changed on its own.

pub mod deploy;
pub mod endpoints;
pub mod switch;

use std::sync::Arc;

use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_control::releases::Application;
use shardloom_control::{ChangeRelease, ControlCommand, ReleaseChange};

/// Returns an application, which may be undeployed.
pub fn find(view: &View, name: &str) -> Result<Arc<Application>, Problem> {
    let detail = || format!("application {name:?} not found: list applications with `shardloom releases`");
    view.applications.get(name).cloned().ok_or_else(|| Problem::new(Code::UnknownWorkload, detail()))
}

fn entry(name: &str, base: u64, change: &ReleaseChange, steps: Vec<ControlCommand>) -> ControlCommand {
    let release = ChangeRelease { application: name.to_owned(), base, change: change.clone(), steps };
    ControlCommand::ChangeRelease(Box::new(release))
}
