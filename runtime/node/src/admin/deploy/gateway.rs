//! The checks of a deploy that concern gateways.

use shardloom::problem::{Code, Problem};
use shardloom::view::{View, Workload};
use shardloom_control::level::FILE_RULES;
use shardloom_host::site::Site;
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::workload::WorkloadSpec;

use super::DeployUnit;
use crate::server::NodeServer;

/// Checks the format level and the component's files. Returns a warning, if there is one.
pub(super) async fn check(
    server: &NodeServer,
    name: &str,
    spec: &WorkloadSpec,
) -> Result<Option<String>, Problem> {
    if spec.http.is_none() {
        return Ok(None);
    }
    let bad_request = |detail: String| Problem::new(Code::BadRequest, detail);
    let component =
        server.guests.bytes(&spec.component).await.map_err(|error| bad_request(error.to_string()))?;
    match Site::from_component(&component).map_err(|error| bad_request(error.to_string()))? {
        Some(_) if !spec.is_gateway() => {
            Err(bad_request(format!("{name} has files, which only a gateway serves: pass --key-from none")))
        }
        Some(site) if site.has_rules() && server.cluster.view().format_level < FILE_RULES => {
            let detail = format!(
                "the files of {name} have _headers, _redirects or Wrangler's routing: upgrade all nodes first"
            );
            Err(Problem::new(Code::Refused, detail))
        }
        Some(_) if spec.hosts.is_empty() => Ok(Some(format!(
            "{name} has no --host, so its pages need relative links: /app.js is outside /w/{name}/"
        ))),
        _ => Ok(None),
    }
}

/// Returns warnings about each pair of a gateway and a granted workload that this deploy is part of.
pub(super) fn grant_notes(view: &View, name: &str, spec: &WorkloadSpec) -> Vec<String> {
    let target_spec = |target| view.workloads.get(target).map(|workload| &workload.spec);
    let as_gateway =
        spec.invoked_workloads().filter_map(|target| grant_warning(name, target, target_spec(target)));
    let invokers = view.invokers.get(name).into_iter().flat_map(|invokers| invokers.iter());
    let as_target = invokers.filter_map(|gateway| grant_warning(gateway, name, Some(spec)));
    as_gateway.chain(as_target).collect()
}

/// Returns a warning for each deployed workload that `previous` may call, and its successor `spec` may not.
pub(super) fn lost_targets(
    view: &View,
    previous: &Workload,
    spec: &WorkloadSpec,
    unit: DeployUnit,
) -> Vec<String> {
    let Workload { name, version, .. } = previous;
    let is_lost = |old: &&str| {
        view.workloads.contains_key(*old) && spec.invoked_workloads().all(|target| target != *old)
    };
    let flags = if unit == DeployUnit::Release { String::new() } else { format!(" --to {version}") };
    let warning = |old| {
        format!(
            "warning: {name} can no longer call {old}, which stays deployed and keeps its objects. To go back, \
             run `shardloom rollback {name}{flags}`"
        )
    };
    previous.spec.invoked_workloads().filter(is_lost).map(warning).collect()
}

/// Returns a warning if the gateway cannot call `target`, or does not protect it.
fn grant_warning(gateway: &str, target: &str, target_spec: Option<&WorkloadSpec>) -> Option<String> {
    let obstacle = match target_spec {
        None => "is not deployed",
        Some(spec) if spec.is_gateway() => "is a gateway",
        Some(spec) => match spec.callers {
            AuthMode::Local | AuthMode::Token | AuthMode::NamedToken => return None,
            AuthMode::Jwt { .. } => "requires a JWT",
            AuthMode::Open => {
                return Some(format!(
                    "clients can bypass the gateway {gateway}, because {target} has `--callers open`"
                ));
            }
        },
    };
    Some(format!("the gateway {gateway} cannot call {target}, which {obstacle}"))
}
