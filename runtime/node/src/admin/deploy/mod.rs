//! Deploys workloads. Every live node fetches, compiles and validates the components, and then one control
//! log entry switches all nodes to the new version.

pub mod activation;
pub mod commit;
pub mod comparison;
pub mod differences;
mod gateway;
mod history;
pub mod inheritance;
pub mod labels;
pub mod migrations;
pub mod plan;
pub mod removed_methods;
pub mod sample_keys;
mod skipped_nodes;

use std::time::Duration;

use futures::future::join_all;
use shardloom_api::manifest::Manifest;
use shardloom_control::level::POOLS;
use shardloom_control::operations::Note;
use shardloom_control::{ControlCommand, ControlOutcome};
use shardloom_host::{
    AdmittedComponent, World, imports_messages, imports_queries, level_12_import, missing_imports,
    outgoing_http,
};
use shardloom_protocol::environment::{NAME_BYTES_MAX, is_valid_name};
use shardloom_protocol::grant::Grant;
use shardloom_protocol::peer::{ComponentRole, ComponentTrial, rpc};
use shardloom_protocol::workload::{BodyMode, InstanceReuse, StateScope, TIMEOUT_MAX, WorkloadSpec};
use shardloom_sharding::canary::CanaryShare;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, timeout_at};

use self::activation::check_hosts;
use self::plan::{DeployOutcome, DeployPlan};
use shardloom::access::AuthorizedAction;
use shardloom::admission;
use shardloom::cluster::peers::RpcError;
use shardloom::guests::{self, GuestError};
use shardloom::problem::{Code, Problem};

use super::guard::Consent;
use crate::server::NodeServer;
use crate::server::workload_locks::WorkloadChange;

/// Maximum total size of config names and values, which are stored in the control log.
const CONFIG_BYTES_MAX: usize = 64 << 10;

/// Maximum number of grants per workload. Grants are stored in the control log, and each request is checked
/// against all of them. Each of an application's 64 classes needs two per sibling, and some for other hosts.
const GRANTS_MAX: usize = 192;
/// Delay before retrying a node that did not reply.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const TIMED_OUT: &str = "timed out (`timings.deploy_confirm_ms`)";

/// Result of successfully validating a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationReport {
    /// Nodes that compiled and validated the version.
    pub confirmed_by: Vec<NodeId>,
    /// Warnings for the user.
    pub notes: Vec<String>,
}

/// The unit that a command deploys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeployUnit {
    Workload,
    /// In a release, a workload that does not change needs no canary.
    Release,
}

/// The shards that a new version runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rollout {
    /// All shards.
    All,
    /// This share of the shards. The current version keeps the rest.
    Canary(CanaryShare),
}

/// Deploys a workload on all live nodes. If it requires labels, nodes without them can no longer own
/// shards.
///
/// On error nothing has changed, unless `executed` is `unknown`.
pub async fn deploy(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    manifest: &Manifest,
    consent: Consent,
) -> Result<DeployOutcome, Problem> {
    if manifest.spec.is_gateway() && manifest.canary.is_some() {
        return Err(plan::gateway_on_every_node(name));
    }
    let _lock = server.workload_locks.acquire(WorkloadChange::Deploy, name).await?;
    let plan =
        Box::pin(DeployPlan::new(server, authorization, name, manifest, consent, DeployUnit::Workload))
            .await?;
    if let Some(version) = plan.unchanged_version() {
        confirm_unchanged(server, authorization, name, version, plan.base()).await?;
        return Ok(plan.finish(&server.cluster.view(), version, Vec::new()));
    }
    let receipt = commit::write(server, authorization, plan.step.as_slice(), &commit::only_step).await?;
    let ControlOutcome::Deployed { version } = receipt.entry.outcome else {
        return Err(receipt.unexpected_outcome());
    };
    Ok(plan.finish(&server.cluster.view(), version, receipt.notes.into_values().flatten().collect()))
}

/// Logs a deploy that changes nothing. Applying that entry proves that this node has not missed another
/// deploy.
async fn confirm_unchanged(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    version: u64,
    activation: u64,
) -> Result<(), Problem> {
    let note =
        Note { what: format!("deploy {name}, the same as version {version}"), digest: None, refused: None };
    let index =
        server.cluster.write_and_await_all_nodes(authorization, ControlCommand::Note(note)).await?.index;
    let view = server.cluster.view();
    if view.applied >= index && view.workloads.get(name).is_some_and(|now| now.activation == activation) {
        return Ok(());
    }
    Err(Problem::new(
        Code::DeployConflict,
        format!("{name} was changed concurrently: check the deployed version before you retry"),
    ))
}

/// Validates a version on all live nodes. Errors are as for [`deploy`].
pub async fn validate_everywhere(
    server: &NodeServer,
    name: &str,
    spec: &WorkloadSpec,
) -> Result<ValidationReport, Problem> {
    validate_until(server, name, spec, Instant::now() + server.deploy_deadline()).await
}

async fn validate_until(
    server: &NodeServer,
    name: &str,
    spec: &WorkloadSpec,
    deadline: Instant,
) -> Result<ValidationReport, Problem> {
    check_spec(name, spec)?;
    let confirmed_by = compile_everywhere(server, &trials(name, spec), deadline).await?;
    let mut notes = check_compatibility(server, name, spec).await?;
    notes.extend(skipped_nodes::note(&server.cluster.view(), &confirmed_by));
    if let Some(function) = spec.shard_function {
        sample_keys::check_agreement(server, function, &confirmed_by).await?;
    }
    sample_keys::check_pools(server, name, spec).await?;
    Ok(ValidationReport { confirmed_by, notes })
}

fn trials(name: &str, spec: &WorkloadSpec) -> Vec<ComponentTrial> {
    let trial = |component, role| ComponentTrial {
        component,
        role,
        workload: name.to_owned(),
        config: spec.config.clone(),
        limits: spec.limits,
    };
    let function = spec.shard_function.map(|component| trial(component, ComponentRole::ShardFunction));
    let pool_function = spec.pools.function.map(|component| trial(component, ComponentRole::PoolFunction));
    std::iter::once(trial(spec.component, ComponentRole::Handler))
        .chain(function)
        .chain(pool_function)
        .collect()
}

fn check_spec(name: &str, spec: &WorkloadSpec) -> Result<(), Problem> {
    let bad_request = |detail: String| Err(Problem::new(Code::BadRequest, detail));
    if !is_valid_name(name) {
        return bad_request(format!(
            "invalid workload name {name:?}: use up to {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`, \
             and do not start with `.`. An environment other than `default` can follow after `@`. To choose \
             a name, pass --name"
        ));
    }
    if spec.grants.len() > GRANTS_MAX {
        return bad_request(format!("too many grants: {} (the limit is {GRANTS_MAX})", spec.grants.len()));
    }
    admission::validate_options(name, spec).or_else(bad_request)?;
    spec.check_gateway_options(name).or_else(bad_request)?;
    spec.check_links(name).or_else(bad_request)?;
    let config_bytes: usize = spec.config.iter().map(|(key, value)| key.len() + value.len()).sum();
    if config_bytes > CONFIG_BYTES_MAX {
        return bad_request(format!(
            "config is too large: {config_bytes} bytes (the limit is {CONFIG_BYTES_MAX})"
        ));
    }
    guests::limits(&spec.limits).check().or_else(|error| bad_request(error.to_string()))
}

/// Checks that the spec matches the component's needs, such as the key source and the grants. Returns
/// warnings for the user.
async fn check_compatibility(
    server: &NodeServer,
    name: &str,
    spec: &WorkloadSpec,
) -> Result<Vec<String>, Problem> {
    let bad_request = |detail: String| Err(Problem::new(Code::BadRequest, detail));
    let component_info = server.guests.host().admitted(&spec.component).await;
    let Ok(Some(AdmittedComponent { world, imports, .. })) = component_info else {
        return Err(Problem::new(Code::Internal, format!("component {} is missing", spec.component)));
    };
    // An older node would accept the component, and trap when it calls the import.
    if let Some(import) = level_12_import(&imports).filter(|_| server.cluster.view().format_level < POOLS) {
        let detail = format!("{name} imports `{import}`: upgrade all nodes first");
        return Err(Problem::new(Code::Refused, detail));
    }
    match (world == World::HttpHandler, &spec.http) {
        (true, None) => {
            return bad_request(format!(
                "{name} is an HTTP component and needs a key for each request: pass --key-from path:1, \
                 header:NAME, query:NAME, cookie:NAME or whole-path, or --key-from none for a gateway. \
                 To use the options in shardloom.toml, deploy the project's directory"
            ));
        }
        (false, Some(_)) => {
            return bad_request(format!(
                "{name} is a {world}: --key-from, --reuse and --stream apply only to HTTP components"
            ));
        }
        (true, Some(http))
            if http.bodies == BodyMode::Streamed
                && http.reuse == InstanceReuse::Always
                && !spec.is_gateway() =>
        {
            return bad_request(format!(
                "{name}: use --stream or --reuse, not both. A streaming instance cannot serve other \
                 requests until its request and response bodies end"
            ));
        }
        _ => {}
    }
    if let (None, Some(host)) = (&spec.http, spec.hosts.first()) {
        return bad_request(format!("{name} is a {world}: --host {host} applies only to HTTP components"));
    }
    check_hosts(server, name, spec)?;
    let mut notes = Vec::from_iter(gateway::check(server, name, spec).await?);
    if spec.limits.object_bytes.is_some() && spec.state_scope == StateScope::Shard {
        return bad_request(format!("{name}: the limit object_bytes requires --state-scope object"));
    }
    if !spec.read_only.is_empty() && spec.state_scope == StateScope::Shard {
        return bad_request(format!("{name}: --read-only requires --state-scope object"));
    }
    if (spec.resident || !spec.interrupting.is_empty())
        && (spec.state_scope == StateScope::Shard || spec.http.is_some())
    {
        return bad_request(format!(
            "{name}: --resident and --interrupting require a shard handler with --state-scope object"
        ));
    }
    if let Some(method) = spec.interrupting.intersection(&spec.read_only).next() {
        return bad_request(format!(
            "{name}: {method:?} cannot be both read-only and interrupting, because a query waits for no call"
        ));
    }
    let call_grant = spec.grants.iter().find(|grant| matches!(grant, Grant::Call { .. }));
    if let Some(grant) = call_grant.filter(|_| !imports_messages(&imports)) {
        return bad_request(format!(
            "{name} does not import an interface for sending messages: remove --grant {grant}"
        ));
    }
    let query_grant = spec.grants.iter().find(|grant| matches!(grant, Grant::Ask { .. }));
    if let Some(grant) = query_grant.filter(|_| !imports_queries(&imports)) {
        return bad_request(format!(
            "{name} does not import an interface for sending queries: remove --grant {grant}"
        ));
    }
    if spec.timeout_ms.is_some_and(|ms| Duration::from_millis(ms.into()) > TIMEOUT_MAX) {
        notes.push(format!("{name} has a timeout above the maximum: its calls are stopped after 15 minutes"));
    }
    if let [import, others @ ..] = &missing_imports(world, &imports)[..] {
        let others = match others.len() {
            0 => ", which is".to_owned(),
            count => format!(" and {count} more, which are"),
        };
        notes.push(format!(
            "{name} imports `{import}`{others} not supported: calls that use an unsupported import will fail"
        ));
    }
    let has_no_http = !spec.grants.iter().any(|grant| matches!(grant, Grant::Http { .. }));
    match (outgoing_http(&imports), has_no_http) {
        // Compilers of some languages import it whatever the program does.
        (Some(import), true) if !spec.is_gateway() => notes.push(format!(
            "{name} imports `{import}` but has no HTTP grant, so its outgoing requests will be denied. Add \
             http:HOST to `grants` in shardloom.toml, or to --grant, for each host that it needs to reach"
        )),
        // A build drops the import as soon as the program no longer uses it.
        (None, false) => notes
            .push(format!("{name} does not import an interface for outgoing HTTP: remove its HTTP grants")),
        _ => {}
    }
    Ok(notes)
}

/// Compiles and validates the components on this node, then on all other live nodes, and returns the nodes
/// that confirmed.
///
/// Fails with `bad-request` if a component is invalid, and with `not-confirmed` if a node that is still live
/// does not confirm.
pub async fn compile_everywhere(
    server: &NodeServer,
    trials: &[ComponentTrial],
    deadline: Instant,
) -> Result<Vec<NodeId>, Problem> {
    // Start with this node: an invalid component fails fast, and the other nodes can fetch a valid one from
    // here.
    for trial in trials {
        match timeout_at(deadline, server.guests.try_instantiate(trial)).await {
            Ok(Ok(())) => {}
            Ok(Err(error @ (GuestError::NotFound(_) | GuestError::Rejected { .. }))) => {
                return Err(Problem::new(Code::BadRequest, error.to_string()));
            }
            Ok(Err(GuestError::Secrets(message))) => return Err(Problem::new(Code::NotConfirmed, message)),
            Err(_) => return Err(timed_out_locally(server)),
        }
    }
    let view = skipped_nodes::await_returning(server).await;
    let other_nodes = view.live_nodes().filter(|node| *node != view.this_node);
    let replies = join_all(other_nodes.map(|node| async move {
        for trial in trials {
            validate_on_node(server, node, trial, deadline).await.map_err(|reason| (node, reason))?;
        }
        Ok::<NodeId, (NodeId, String)>(node)
    }));
    let mut confirmed_nodes = vec![view.this_node];
    for reply in replies.await {
        match reply {
            Ok(node) => confirmed_nodes.push(node),
            // A node that died meanwhile fetches the components when it comes back.
            Err((node, _)) if !server.cluster.view().is_live(node) => {}
            Err((node, reason)) => return Err(Problem::not_confirmed(node, &reason)),
        }
    }
    confirmed_nodes.sort_unstable();
    Ok(confirmed_nodes)
}

fn timed_out_locally(server: &NodeServer) -> Problem {
    Problem::not_confirmed(server.cluster.view().this_node, TIMED_OUT)
}

async fn validate_on_node(
    server: &NodeServer,
    node: NodeId,
    trial: &ComponentTrial,
    deadline: Instant,
) -> Result<(), String> {
    let attempts = async {
        loop {
            match server.rpc_with_relay(node, TrafficClass::Bulk, rpc::TryOut(trial.clone()), deadline).await
            {
                Ok(result) => return result,
                // Validation is idempotent, so retry for as long as the node is live.
                Err(RpcError::NoReply(_)) if server.cluster.view().is_live(node) => sleep(RETRY_DELAY).await,
                Err(error) => return Err(error.to_string()),
            }
        }
    };
    timeout_at(deadline, attempts).await.unwrap_or_else(|_| Err(TIMED_OUT.into()))
}
