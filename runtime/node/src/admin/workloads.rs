//! `/v1/workloads/{name}`: deploy, undeploy, show, promote and roll back.

use std::sync::Arc;

use shardloom::problem::Problem;
use shardloom::telemetry::latencies::quantile;
use shardloom::view::{self, View};
use shardloom_api::entry_time::{CountedSince, Deployed, EntryTime, Since};
use shardloom_api::manifest::Manifest;
use shardloom_api::objects::{
    Erase, Erased, ObjectListQuery, Objects, RowPatch, RowPatchResult, Rows, RowsQuery,
};
use shardloom_api::workloads::{
    Consequences, Deploy, DeployQuery, PromoteQuery, RollBackQuery, State, UndeployQuery, Undeployed,
    Version, VersionChange, VersionState, Workload, WorkloadCanary, WorkloadDetails,
};
use shardloom_control::{Event, TokenRole, WorkloadVersion};
use shardloom_protocol::peer::VersionCount;
use shardloom_protocol::workload::WorkloadSpec;

use super::audit::audit_read;
use super::node_ids::format_node_ids;
use crate::admin::deploy;
use crate::admin::deploy::plan::DeployOutcome;
use crate::admin::guard::{self, Consent, GuardedChange};
use crate::admin::objects::sizes;
use crate::admin::state::usage::{StateUsage, collect_usage};
use crate::admin::status::version_stats;
use crate::admin::undeploy::{self, UndeployMode};
use crate::admin::versions::{self, VersionChangeOutcome};
use crate::ingress::admin_request::{AdminRequest, redact_values};
use crate::objects::{crons, inspect};
use crate::server::NodeServer;

/// `GET /v1/workloads`. Lists only the workloads that the token has access to.
pub async fn list(server: Arc<NodeServer>, request: AdminRequest) -> Result<Vec<Workload>, Problem> {
    let view = server.cluster.view();
    let visible = view.workloads.values().filter(|workload| request.authorization.covers(&workload.name));
    Ok(visible.map(|workload| row(&server, &view, workload, request.role)).collect())
}

/// `GET /v1/workloads/{name}`
pub async fn show(server: Arc<NodeServer>, request: AdminRequest) -> Result<WorkloadDetails, Problem> {
    let (view, name) = (server.cluster.view(), request.parameter);
    let unknown = || Problem::unknown_workload(&view, &name);
    let workload = view.workloads.get(&name).ok_or_else(unknown)?;
    let stats = version_stats::collect(&server, &view, workload).await;
    let mut summary = row(&server, &view, workload, request.role);
    if let (Some(summary), Some(canary)) = (&mut summary.canary, &workload.canary) {
        summary.shards = Some(canary.shards.iter().map(|shard| shard.0).collect());
    }
    let version = |retained_version: &Arc<WorkloadVersion>| Version {
        deployed: Deployed::new(retained_version.deployed, deploy_time(&server, retained_version.deployed)),
        spec: redact(request.role, &retained_version.spec),
        methods: Vec::from_iter(
            stats.methods.get(&retained_version.version).into_iter().flat_map(|sums| sums.values().cloned()),
        ),
        ..version_row(
            workload,
            retained_version,
            stats.counts.get(&retained_version.version),
            view.shards_of(&workload.name).len() as u32,
        )
    };
    Ok(WorkloadDetails {
        workload: summary,
        counted_since: CountedSince::new(workload.activation, server.entry_time(workload.activation)),
        not_counted_on: format_node_ids(stats.missing),
        shard_count: view.shards_of(&workload.name).len() as u32,
        versions: workload.retained.iter().map(version).collect(),
    })
}

/// A version that came from a backup was deployed at some time before its restore.
fn deploy_time(server: &NodeServer, index: u64) -> Option<EntryTime> {
    /// More events than one entry normally records.
    const EVENTS_MAX: usize = 64;
    let mut time = server.entry_time(index)?;
    let events = server.cluster.events(index.saturating_sub(1), EVENTS_MAX).events;
    time.is_upper_bound |=
        events.iter().any(|(at, event)| *at == index && matches!(event, Event::BackupRestored { .. }));
    Some(time)
}

/// Builds a workload's list entry, redacted for `role`.
fn row(server: &NodeServer, view: &View, workload: &view::Workload, role: TokenRole) -> Workload {
    let canary = |canary: &view::Canary| WorkloadCanary {
        version: canary.workload.version,
        share: canary.share.to_string(),
        since: Since::new(
            canary.workload.active_since_index,
            server.entry_time(canary.workload.active_since_index),
        ),
        shards: None,
    };
    Workload {
        name: workload.name.clone(),
        version: workload.version,
        spec: redact(role, &workload.spec),
        require_labels: view.required_labels.get(&workload.name).cloned(),
        canary: workload.canary.as_ref().map(canary),
        paused: view.paused.contains(&workload.name),
        since: Since::new(workload.active_since_index, server.entry_time(workload.active_since_index)),
    }
}

/// Returns the spec with config values hidden from roles below deployer.
fn redact(role: TokenRole, spec: &WorkloadSpec) -> WorkloadSpec {
    let mut spec = spec.clone();
    redact_values(role, spec.config.values_mut());
    spec
}

/// Builds the row for a retained version, with its call statistics.
fn version_row(
    workload: &view::Workload,
    version: &WorkloadVersion,
    count: Option<&VersionCount>,
    shard_count: u32,
) -> Version {
    let active_canary = workload.canary.as_ref();
    // A gateway's canary only waits for the promotion of its release.
    let on_canary =
        active_canary.filter(|_| !workload.spec.is_gateway()).map_or(0, |canary| canary.shards.len());
    let (state, shards) = if version.version == workload.version {
        (VersionState::Current, shard_count as usize - on_canary)
    } else if active_canary.is_some_and(|canary| canary.workload.version == version.version) {
        (VersionState::Canary, on_canary)
    } else {
        (VersionState::Kept, 0)
    };
    let (calls, errors) = count.map_or((0, 0), |count| (count.calls, count.errors));
    let ms = |part: f64| Some(quantile(&count?.latencies, part)? as f64 / 1000.0);
    Version {
        version: version.version,
        state,
        shards,
        before: version.before,
        calls,
        errors,
        error_rate: (calls > 0).then(|| errors as f64 / calls as f64),
        p50_ms: ms(0.5),
        p99_ms: ms(0.99),
        ..Version::default()
    }
}

/// `PUT /v1/workloads/{name}`
pub async fn deploy(
    server: Arc<NodeServer>,
    request: AdminRequest<DeployQuery, Manifest>,
) -> Result<Deploy, Problem> {
    let (name, manifest) = (request.parameter, request.body);
    let consent = Consent { expect: None, force: request.query.force };
    let outcome = deploy::deploy(&server, &request.authorization, &name, &manifest, consent).await?;
    finish_deploy(&server, name, &manifest.spec, outcome).await
}

/// Starts the cron triggers of a deployed version, and returns the reply.
pub(super) async fn finish_deploy(
    server: &NodeServer,
    name: String,
    spec: &WorkloadSpec,
    outcome: DeployOutcome,
) -> Result<Deploy, Problem> {
    if outcome.canary.is_none() {
        crons::start(server, &name, spec).await?;
    }
    Ok(Deploy {
        name,
        version: outcome.version,
        unchanged: outcome.is_unchanged,
        component: spec.component.to_string(),
        canary: outcome.canary.map(|share| share.to_string()),
        require_labels: outcome.labels,
        confirmed_by: format_node_ids(outcome.confirmed_by),
        against: outcome.diff.as_ref().map(|against| against.version),
        differences: outcome.diff.map(|against| against.differences),
        notes: outcome.notes,
    })
}

/// `POST /v1/workloads/{name}/check`
pub async fn check(
    server: Arc<NodeServer>,
    request: AdminRequest<(), Manifest>,
) -> Result<Consequences, Problem> {
    let change = GuardedChange::Activate(&request.body.spec);
    Ok(Consequences { consequences: guard::consequences(&server.cluster.view(), &request.parameter, change) })
}

/// `POST /v1/workloads/{name}/erase`
pub async fn erase(server: Arc<NodeServer>, request: AdminRequest<(), Erase>) -> Result<Erased, Problem> {
    inspect::erase(&server, &request.authorization, &request.parameter, &request.body.key).await
}

/// `GET /v1/workloads/{name}/state`. Also works for a workload that is not currently deployed.
pub async fn state(server: Arc<NodeServer>, request: AdminRequest) -> Result<State, Problem> {
    let name = request.parameter;
    let StateUsage { with_state: shards_with_state, bytes, unknown } =
        collect_usage(&server, &server.cluster.view(), &name).await;
    Ok(State { name, bytes, shards: shards_with_state.len(), unknown_shards: unknown.len() })
}

/// `GET /v1/workloads/{name}/objects`
pub async fn objects(
    server: Arc<NodeServer>,
    request: AdminRequest<ObjectListQuery>,
) -> Result<Objects, Problem> {
    sizes::list(&server, &request.parameter, request.query).await
}

/// `GET /v1/workloads/{name}/rows?key=KEY`
pub async fn rows(server: Arc<NodeServer>, request: AdminRequest<RowsQuery>) -> Result<Rows, Problem> {
    let (name, key, is_first) = (request.parameter, request.query.key.clone(), request.query.after.is_none());
    let rows = inspect::rows(&server, &name, request.query).await?;
    if is_first {
        audit_read(&server, &request.authorization, "read", &name, &key).await;
    }
    Ok(rows)
}

/// `POST /v1/workloads/{name}/rows`
pub async fn edit_rows(
    server: Arc<NodeServer>,
    request: AdminRequest<(), RowPatch>,
) -> Result<RowPatchResult, Problem> {
    inspect::edit_rows(&server, &request.authorization, &request.parameter, request.body).await
}

/// `POST /v1/workloads/{name}/promote`
pub async fn promote(
    server: Arc<NodeServer>,
    request: AdminRequest<PromoteQuery>,
) -> Result<VersionChange, Problem> {
    let PromoteQuery { expect, force } = request.query;
    let outcome =
        versions::promote(&server, &request.authorization, &request.parameter, Consent { expect, force })
            .await?;
    Ok(change_row(&server, outcome))
}

/// `POST /v1/workloads/{name}/rollback?to=VERSION`
pub async fn roll_back(
    server: Arc<NodeServer>,
    request: AdminRequest<RollBackQuery>,
) -> Result<VersionChange, Problem> {
    let RollBackQuery { to, expect, force } = request.query;
    let consent = Consent { expect, force };
    let outcome =
        versions::roll_back(&server, &request.authorization, &request.parameter, to, consent).await?;
    Ok(change_row(&server, outcome))
}

pub(super) fn change_row(server: &NodeServer, outcome: VersionChangeOutcome) -> VersionChange {
    let VersionChangeOutcome { name, version, before, canary, differences, notes, since } = outcome;
    VersionChange {
        name,
        version,
        before,
        canary,
        differences,
        notes,
        since: Since::new(since, server.entry_time(since)),
    }
}

/// `DELETE /v1/workloads/{name}?delete_state=BOOL`
pub async fn undeploy(
    server: Arc<NodeServer>,
    request: AdminRequest<UndeployQuery>,
) -> Result<Undeployed, Problem> {
    let UndeployQuery { delete_state, since, expect, force } = request.query;
    let mode = if delete_state { UndeployMode::DeleteState { since } } else { UndeployMode::KeepState };
    let rows = undeploy::undeploy(
        &server,
        &request.authorization,
        request.parameter,
        mode,
        Consent { expect, force },
    )
    .await?;
    Ok(Undeployed { rows_deleted: delete_state.then_some(rows) })
}
