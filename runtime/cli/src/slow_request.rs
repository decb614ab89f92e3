//! Diagnoses a slow request by asking the node for its status.

use std::time::Duration;

use shardloom_api::health::READYZ;
use shardloom_api::status::{Health, STATUS, Status};

use crate::bars;
use crate::waiting::WaitReason;

/// The maximum size of a status response.
const RESPONSE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Explains why `server` has not responded yet. Reports nothing if the cluster is healthy and progress is
/// already being shown.
pub(crate) fn diagnose(
    agent: &ureq::Agent,
    token: Option<&str>,
    server: &str,
    probe_timeout: Duration,
) -> WaitReason {
    match find_problem(agent, token, server, probe_timeout) {
        Ok(Some(problem)) => WaitReason::ClusterProblem(format!("{server} reports: {problem}")),
        Ok(None) if bars::is_active() => WaitReason::Suppressed,
        Ok(None) => {
            WaitReason::Cause(format!("{server} is processing the request; the cluster is available"))
        }
        Err(_) => WaitReason::Guess(format!(
            "{server} is not responding; any other node in --server will be tried next"
        )),
    }
}

/// Returns the cluster's most severe problem. Without a token, only the node's own readiness can be checked.
fn find_problem(
    agent: &ureq::Agent,
    token: Option<&str>,
    server: &str,
    probe_timeout: Duration,
) -> Result<Option<String>, ureq::Error> {
    let probe = |path: &str| {
        let request = agent.get(format!("{server}{path}"));
        let request = match token {
            Some(token) => request.header("authorization", format!("Bearer {token}")),
            None => request,
        };
        let mut reply = request.config().timeout_global(Some(probe_timeout)).build().call()?;
        let body = reply.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_string()?;
        Ok::<_, ureq::Error>((reply.status().as_u16(), body))
    };
    if token.is_some()
        && let (200, status) = probe(STATUS.path)?
    {
        let status: Status = serde_json::from_str(&status).unwrap_or_default();
        let is_down = status.health == Health::Down || status.leader.is_none();
        let top_warning = status.warnings.into_iter().next();
        return Ok(is_down.then(|| top_warning.unwrap_or_else(|| "the cluster has no leader".to_owned())));
    }
    match probe(READYZ.path)? {
        (503, reason) => Ok(Some(reason.trim().to_owned())),
        _ => Ok(None),
    }
}
