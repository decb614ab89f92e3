//! `/v1/workloads/{name}`: deploy and undeploy, show, promote, roll back.

use std::sync::Arc;

use shardloom_api::manifest::Manifest;
use shardloom_api::moment::{CountedSince, Deployed, Since};
use shardloom_api::objects::{Erase, Erased, ListQuery, Mend, Mended, Objects, Rows, RowsQuery};
use shardloom_api::workloads::{
    Canary, Deploy, RollBackQuery, State, UndeployQuery, Undeployed, Version, VersionChange, VersionState,
    Workload, WorkloadDetails,
};
use shardloom_control::{TokenRole, WorkloadVersion};
use shardloom_protocol::peer::VersionCount;
use shardloom_protocol::workload::WorkloadSpec;

use super::status::names;
use crate::front::asked::Asked;
use crate::objects::inspect;
use crate::operate::deploy::{self, Reach};
use crate::operate::state::survey::{Survey, survey};
use crate::operate::status::version_survey;
use crate::operate::undeploy::{self, Leaving};
use crate::operate::versions::{self, Changed};
use crate::problem::Problem;
use crate::server::NodeServer;
use crate::telemetry::latencies::quantile;
use crate::view::{self, View};

/// What a reader gets in place of a setting's value, which may be a secret.
const HIDDEN: &str = "(hidden from readers)";

/// `GET /v1/workloads`: those that the token is for.
pub async fn list(server: Arc<NodeServer>, asked: Asked) -> Result<Vec<Workload>, Problem> {
    let view = server.cluster.view();
    let shown = view.workloads.values().filter(|workload| asked.by.has(&workload.name));
    Ok(shown.map(|workload| row(&server, &view, workload, asked.role)).collect())
}

/// `GET /v1/workloads/{name}`
pub async fn show(server: Arc<NodeServer>, asked: Asked) -> Result<WorkloadDetails, Problem> {
    let (view, name) = (server.cluster.view(), asked.parameter);
    let unknown = || Problem::unknown_workload(&view, &name);
    let workload = view.workloads.get(&name).ok_or_else(unknown)?;
    let survey = version_survey::survey(&server, &view, workload).await;
    let mut shown = row(&server, &view, workload, asked.role);
    if let (Some(shown), Some(canary)) = (&mut shown.canary, &workload.canary) {
        shown.shards = Some(canary.shards.iter().map(|shard| shard.0).collect());
    }
    let version = |kept: &Arc<WorkloadVersion>| Version {
        deployed: Deployed::new(kept.deployed, server.moment(kept.deployed)),
        spec: seen_by(asked.role, &kept.spec),
        ..version_row(workload, kept, survey.counts.get(&kept.version), view.shard_count())
    };
    Ok(WorkloadDetails {
        workload: shown,
        counted_since: CountedSince::new(workload.activation, server.moment(workload.activation)),
        not_counted_on: names(survey.missing),
        shard_count: view.shard_count(),
        versions: workload.kept.iter().map(version).collect(),
    })
}

/// A workload as the list shows it, to whoever has a token of this role.
fn row(server: &NodeServer, view: &View, workload: &view::Workload, role: TokenRole) -> Workload {
    let canary = |canary: &view::Canary| Canary {
        version: canary.workload.version,
        share: canary.share.to_string(),
        since: Since::new(canary.workload.since, server.moment(canary.workload.since)),
        shards: None,
    };
    Workload {
        name: workload.name.clone(),
        version: workload.version,
        spec: seen_by(role, &workload.spec),
        require_labels: view.required_labels.get(&workload.name).cloned(),
        canary: workload.canary.as_ref().map(canary),
        paused: view.paused.contains(&workload.name),
        since: Since::new(workload.since, server.moment(workload.since)),
    }
}

/// What a version consists of, as the holder of a token may see it.
fn seen_by(role: TokenRole, spec: &WorkloadSpec) -> WorkloadSpec {
    let mut spec = spec.clone();
    if role < TokenRole::Deployer {
        spec.config.values_mut().for_each(|value| HIDDEN.clone_into(value));
    }
    spec
}

/// A version that is kept, and how it fares where it runs.
fn version_row(
    workload: &view::Workload,
    kept: &WorkloadVersion,
    count: Option<&VersionCount>,
    shard_count: u32,
) -> Version {
    let tried = workload.canary.as_ref();
    let on_canary = tried.map_or(0, |canary| canary.shards.len());
    let (state, shards) = if kept.version == workload.version {
        (VersionState::Current, shard_count as usize - on_canary)
    } else if tried.is_some_and(|canary| canary.workload.version == kept.version) {
        (VersionState::Canary, on_canary)
    } else {
        (VersionState::Kept, 0)
    };
    let (calls, errors) = count.map_or((0, 0), |count| (count.calls, count.errors));
    let ms = |part: f64| Some(quantile(&count?.latencies, part)? as f64 / 1000.0);
    Version {
        version: kept.version,
        state,
        shards,
        before: kept.before,
        calls,
        errors,
        error_rate: (calls > 0).then(|| errors as f64 / calls as f64),
        p50_ms: ms(0.5),
        p99_ms: ms(0.99),
        ..Version::default()
    }
}

/// `PUT /v1/workloads/{name}`
pub async fn deploy(server: Arc<NodeServer>, asked: Asked<(), Manifest>) -> Result<Deploy, Problem> {
    let (name, Manifest { spec, canary, require_labels }) = (asked.parameter, asked.body);
    let component = spec.component;
    let reach = canary.map_or(Reach::All, Reach::Canary);
    let deployed = deploy::deploy(&server, &asked.by, &name, spec, reach, require_labels.clone()).await?;
    Ok(Deploy {
        name,
        version: deployed.version,
        unchanged: deployed.is_unchanged,
        component: component.to_string(),
        canary: canary.map(|share| share.to_string()),
        require_labels,
        confirmed_by: names(deployed.confirmed_by),
        against: deployed.against.as_ref().map(|against| against.version),
        differences: deployed.against.map(|against| against.differences),
        notes: deployed.notes,
    })
}

/// `POST /v1/workloads/{name}/erase`
pub async fn erase(server: Arc<NodeServer>, asked: Asked<(), Erase>) -> Result<Erased, Problem> {
    inspect::erase(&server, &asked.by, &asked.parameter, &asked.body.key).await
}

/// `GET /v1/workloads/{name}/state`: also of a name that is not deployed now.
pub async fn state(server: Arc<NodeServer>, asked: Asked) -> Result<State, Problem> {
    let name = asked.parameter;
    let Survey { kept, bytes, unknown } = survey(&server, &server.cluster.view(), &name).await;
    Ok(State { name, bytes, shards: kept.len(), unknown_shards: unknown.len() })
}

/// `GET /v1/workloads/{name}/objects`
pub async fn objects(server: Arc<NodeServer>, asked: Asked<ListQuery>) -> Result<Objects, Problem> {
    inspect::list(&server, &asked.parameter, asked.query).await
}

/// `GET /v1/workloads/{name}/rows?key=KEY`
pub async fn rows(server: Arc<NodeServer>, asked: Asked<RowsQuery>) -> Result<Rows, Problem> {
    let (name, key, is_first) = (asked.parameter, asked.query.key.clone(), asked.query.after.is_none());
    let rows = inspect::rows(&server, &name, asked.query).await?;
    let words =
        is_first.then(|| server.audited_reads.words(&asked.by.author().to_string(), (&name, &key))).flatten();
    if let Some(what) = words {
        server.cluster.note(&asked.by, (what, None), None).await;
    }
    Ok(rows)
}

/// `POST /v1/workloads/{name}/rows`
pub async fn mend(server: Arc<NodeServer>, asked: Asked<(), Mend>) -> Result<Mended, Problem> {
    inspect::mend(&server, &asked.by, &asked.parameter, asked.body).await
}

/// `POST /v1/workloads/{name}/promote`
pub async fn promote(server: Arc<NodeServer>, asked: Asked) -> Result<VersionChange, Problem> {
    let changed = versions::promote(&server, &asked.by, &asked.parameter).await?;
    Ok(change_row(&server, asked.parameter, changed))
}

/// `POST /v1/workloads/{name}/rollback?to=VERSION`
pub async fn roll_back(
    server: Arc<NodeServer>,
    asked: Asked<RollBackQuery>,
) -> Result<VersionChange, Problem> {
    let changed = versions::roll_back(&server, &asked.by, &asked.parameter, asked.query.to).await?;
    Ok(change_row(&server, asked.parameter, changed))
}

fn change_row(server: &NodeServer, name: String, changed: Changed) -> VersionChange {
    let Changed { version, before, canary, differences, since } = changed;
    VersionChange {
        name,
        version,
        before,
        canary,
        differences,
        since: Since::new(since, server.moment(since)),
    }
}

/// `DELETE /v1/workloads/{name}?delete_state=BOOL`
pub async fn undeploy(server: Arc<NodeServer>, asked: Asked<UndeployQuery>) -> Result<Undeployed, Problem> {
    let UndeployQuery { delete_state, since } = asked.query;
    let leaving = if delete_state { Leaving::DeleteState { since } } else { Leaving::KeepState };
    let rows = undeploy::undeploy(&server, &asked.by, asked.parameter, leaving).await?;
    Ok(Undeployed { rows_deleted: delete_state.then_some(rows) })
}
