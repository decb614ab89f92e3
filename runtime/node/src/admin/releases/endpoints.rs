//! `/v1/applications`: list, deploy, promote and roll back.

use std::collections::BTreeSet;
use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::problem::Problem;
use shardloom::view::View;
use shardloom_api::applications::{
    Application, DeployedRelease, PromoteQuery, Release, ReleaseChange, ReleaseManifest, RollBackQuery,
};
use shardloom_api::workloads::{DeployQuery, VersionState};
use shardloom_control::releases::{self as control, ReleaseRecord, VersionId};

use crate::admin::guard::Consent;
use crate::admin::releases;
use crate::admin::releases::deploy::ReleaseOutcome;
use crate::admin::releases::switch::{SwitchOutcome, SwitchRequest};
use crate::admin::workloads::{change_row, finish_deploy};
use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `GET /v1/applications`. Lists only the applications whose gateway the token has access to.
pub async fn list(server: Arc<NodeServer>, request: AdminRequest) -> Result<Vec<Application>, Problem> {
    let view = server.cluster.view();
    let is_visible = |name: &String| view.workloads.contains_key(name) && request.authorization.covers(name);
    let (visible, in_use) =
        (view.applications.iter().filter(|(name, _)| is_visible(name)), workloads_in_use(&view));
    Ok(visible.map(|(name, application)| row(&view, name, application, &in_use)).collect())
}

/// `GET /v1/applications/{name}`
pub async fn show(server: Arc<NodeServer>, request: AdminRequest) -> Result<Application, Problem> {
    let (view, name) = (server.cluster.view(), request.parameter);
    let application = releases::find(&view, &name)?;
    Ok(row(&view, &name, &application, &workloads_in_use(&view)))
}

/// `PUT /v1/applications/{name}`
pub async fn deploy(
    server: Arc<NodeServer>,
    request: AdminRequest<DeployQuery, ReleaseManifest>,
) -> Result<DeployedRelease, Problem> {
    let AdminRequest { authorization, parameter: name, query, body, .. } = request;
    let consent = Consent { expect: None, force: query.force };
    let ReleaseOutcome { release, is_unchanged, workloads: outcomes } =
        Box::pin(releases::deploy::deploy(&server, &authorization, &name, &body, consent)).await?;
    let mut workloads = Vec::new();
    for (workload, outcome) in outcomes {
        let spec = &body.workloads[&workload].spec;
        workloads.push(finish_deploy(&server, workload, spec, outcome).await?);
    }
    Ok(DeployedRelease { name, release, unchanged: is_unchanged, workloads })
}

/// `POST /v1/applications/{name}/promote`
pub async fn promote(
    server: Arc<NodeServer>,
    request: AdminRequest<PromoteQuery>,
) -> Result<ReleaseChange, Problem> {
    let PromoteQuery { expect, force } = request.query;
    let consent = Consent { expect, force };
    switch(&server, &request.authorization, request.parameter, SwitchRequest::Promote, consent).await
}

/// `POST /v1/applications/{name}/rollback?release=NUMBER`
pub async fn roll_back(
    server: Arc<NodeServer>,
    request: AdminRequest<RollBackQuery>,
) -> Result<ReleaseChange, Problem> {
    let RollBackQuery { release, expect, force } = request.query;
    let consent = Consent { expect, force };
    switch(&server, &request.authorization, request.parameter, SwitchRequest::RollBack(release), consent)
        .await
}

async fn switch(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: String,
    request: SwitchRequest,
    consent: Consent,
) -> Result<ReleaseChange, Problem> {
    let SwitchOutcome { release, before, canary, workloads, notes } =
        releases::switch::switch(server, authorization, &name, request, consent).await?;
    let workloads = workloads.into_iter().map(|outcome| change_row(server, outcome)).collect();
    Ok(ReleaseChange { name, release, before, canary, workloads, notes })
}

/// Returns the workloads of an application's current release and of its canary.
fn running_workloads<'a>(view: &View, application: &'a control::Application) -> BTreeSet<&'a String> {
    let numbers = view.canary_release(application).into_iter().chain([application.current]);
    let records = numbers.filter_map(|number| application.releases.get(&number));
    records.flat_map(|record| record.versions.keys()).collect()
}

/// Returns the workloads of all deployed applications.
fn workloads_in_use(view: &View) -> BTreeSet<&String> {
    let deployed = view.applications.iter().filter(|(name, _)| view.workloads.contains_key(*name));
    deployed.flat_map(|(_, application)| running_workloads(view, application)).collect()
}

fn row(
    view: &View,
    name: &str,
    application: &control::Application,
    in_use: &BTreeSet<&String>,
) -> Application {
    let (canary, running) = (view.canary_release(application), running_workloads(view, application));
    let is_former = |workload: &&String| {
        !running.contains(workload) && !in_use.contains(workload) && view.workloads.contains_key(*workload)
    };
    let is_modified = |(workload, id): &(&String, &VersionId)| {
        view.workloads.get(*workload).is_none_or(|workload| workload.version_id() != **id)
    };
    let current_versions = application.current_release().into_iter().flat_map(|record| &record.versions);
    let release = |(number, record): (&u64, &ReleaseRecord)| {
        let state = match *number {
            number if number == application.current => VersionState::Current,
            number if Some(number) == canary => VersionState::Canary,
            _ => VersionState::Kept,
        };
        release_row(view, *number, state, record)
    };
    Application {
        name: name.to_owned(),
        release: application.current,
        canary,
        former_workloads: application.all_workloads().into_iter().filter(is_former).cloned().collect(),
        workloads: running.iter().copied().cloned().collect(),
        modified: current_versions.filter(is_modified).map(|(workload, _)| workload.clone()).collect(),
        releases: application.releases.iter().map(release).collect(),
    }
}

fn release_row(view: &View, release: u64, state: VersionState, record: &ReleaseRecord) -> Release {
    let ReleaseRecord { attribution, commit, before, versions } = record;
    let is_retained = |(name, id): (&String, &VersionId)| {
        view.workloads.get(name).is_some_and(|workload| workload.retains(*id))
    };
    Release {
        release,
        state,
        deployed_unix_ms: attribution.as_ref().map(|(_, unix_ms)| *unix_ms),
        author: attribution.as_ref().map(|(author, _)| author.to_string()),
        commit: commit.clone(),
        before: *before,
        versions: versions.iter().map(|(name, id)| (name.clone(), id.version)).collect(),
        available: versions.iter().all(is_retained),
    }
}
