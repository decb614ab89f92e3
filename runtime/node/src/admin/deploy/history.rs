//! Decides the history setting of a new version. A deploy that omits it must not discard the history that is
//! needed to undo that deploy.

use shardloom::problem::{Code, Problem};
use shardloom_objects::history::{Coverage, RETENTION_SECONDS_MAX};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};

use super::Rollout;
use crate::server::NodeServer;

pub(super) fn resolve(
    server: &NodeServer,
    name: &str,
    spec: &WorkloadSpec,
    rollout: Rollout,
) -> Result<Option<u32>, Problem> {
    let current = match server.cluster.view().workloads.get(name) {
        Some(workload) => workload.spec.history_seconds,
        None => undeployed_retention(server, name),
    };
    let seconds = spec.history_seconds.or(current).filter(|seconds| *seconds > 0);
    if seconds.is_some() && spec.state_scope == StateScope::Shard {
        let detail = format!("{name}: history requires --state-scope object. Otherwise pass --history off");
        return Err(Problem::new(Code::BadRequest, detail));
    }
    if seconds > Some(RETENTION_SECONDS_MAX) {
        return Err(Problem::new(
            Code::BadRequest,
            format!("{name}: --history is at most 7d; use backups for older states"),
        ));
    }
    if rollout != Rollout::All && seconds != current {
        let detail = "a canary cannot change --history, because it applies to the whole workload";
        return Err(Problem::new(Code::Refused, detail));
    }
    Ok(seconds)
}

/// Reads the setting that an undeployed workload had, from a shard that this node serves.
fn undeployed_retention(server: &NodeServer, name: &str) -> Option<u32> {
    let view = server.cluster.view();
    let mut shards =
        view.shards_of(name).into_iter().filter(|_| view.undeployed_scope(name) == StateScope::Object);
    let Coverage { retention_ms, .. } =
        shards.find_map(|shard| server.router.state_handle(shard, name))?.coverage().ok()??;
    u32::try_from(retention_ms / 1_000).ok()
}
