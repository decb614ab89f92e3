//! Deploys a release.

use std::collections::BTreeSet;

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::applications::ReleaseManifest;
use shardloom_api::manifest::Manifest;
use shardloom_control::level::RELEASES;
use shardloom_control::{ControlOutcome, ReleaseChange, describe_running_canary};
use shardloom_protocol::call::Executed;
use shardloom_protocol::environment;

use crate::admin::deploy::plan::{DeployOutcome, DeployPlan};
use crate::admin::deploy::{DeployUnit, commit};
use crate::admin::guard::Consent;
use crate::server::NodeServer;
use crate::server::workload_locks::WorkloadChange;

/// Maximum number of workloads in a release. Every retained release lists them in the control state.
const WORKLOADS_MAX: usize = 256;
/// Maximum length of a commit's name. A SHA-256 hash with a short suffix fits.
const COMMIT_BYTES_MAX: usize = 100;

#[derive(Debug)]
pub struct ReleaseOutcome {
    /// The new release, or the running one if nothing changed.
    pub release: u64,
    pub is_unchanged: bool,
    /// The outcome for each workload, with the gateway last.
    pub workloads: Vec<(String, DeployOutcome)>,
}

/// Deploys all workloads of the application `name`. On error nothing has changed, unless `executed` is
/// `unknown`.
pub async fn deploy(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    request: &ReleaseManifest,
    consent: Consent,
) -> Result<ReleaseOutcome, Problem> {
    check_request(name, request)?;
    request.workloads.keys().try_for_each(|workload| authorization.check_covers(workload))?;
    let _locks =
        server.workload_locks.acquire_all(WorkloadChange::Deploy, request.workloads.keys().collect()).await?;
    let view = server.cluster.view();
    check_cluster(&view, name, request)?;
    let specs = request.workloads.iter().map(|(workload, manifest)| (workload.as_str(), &manifest.spec));
    consent.check_activations(&view, &Vec::from_iter(specs))?;
    let application = view.applications.get(name).cloned().unwrap_or_default();

    // The gateway is checked first, because its hosts are the most likely reason for a refusal.
    let mut manifests = Vec::from_iter(&request.workloads);
    manifests.sort_by_key(|(workload, _)| *workload != name);
    let mut plans = Vec::new();
    for (workload, manifest) in manifests {
        // A new class has no version for the other shards. Only the canaries call it.
        let canary = request.canary.filter(|_| view.workloads.contains_key(workload));
        let manifest = Manifest { canary, ..manifest.clone() };
        let plan = DeployPlan::new(server, authorization, workload, &manifest, consent, DeployUnit::Release);
        plans.push((
            workload.clone(),
            Box::pin(plan).await.map_err(|problem| name_workload(problem, workload))?,
        ));
    }
    plans.rotate_left(1);

    let steps = Vec::from_iter(plans.iter().filter_map(|(_, plan)| plan.step.clone()));
    let workloads = plans.iter().map(|(workload, plan)| (workload.clone(), plan.base())).collect();
    let change = ReleaseChange::Deploy { workloads, commit: request.commit.clone() };
    let combine = |steps| super::entry(name, application.activation, &change, steps);
    let mut receipt = commit::write(server, authorization, &steps, &combine).await?;
    let ControlOutcome::Released { release } = receipt.entry.outcome else {
        return Err(receipt.unexpected_outcome());
    };

    for (workload, note) in missing_secrets(&view, request) {
        receipt.notes.entry(workload).or_default().push(note);
    }
    let view = server.cluster.view();
    let Some(record) = view.applications.get(name).and_then(|now| now.releases.get(&release)) else {
        let detail =
            format!("release {release} of {name} is committed, but this node has not applied it yet");
        return Err(Problem::new(Code::NotConfirmed, detail).executed(Executed::Unknown));
    };
    let mut seen_notes = BTreeSet::new();
    let finish = |(workload, plan): (String, DeployPlan)| {
        let version = record.versions.get(&workload).map_or(0, |id| id.version);
        let mut outcome = plan.finish(&view, version, receipt.notes.remove(&workload).unwrap_or_default());
        outcome.notes.retain(|note| seen_notes.insert(note.clone()));
        (workload, outcome)
    };
    let is_unchanged = application.releases.contains_key(&release);
    Ok(ReleaseOutcome { release, is_unchanged, workloads: plans.into_iter().map(finish).collect() })
}

fn check_request(name: &str, request: &ReleaseManifest) -> Result<(), Problem> {
    let bad_request = |detail: String| Err(Problem::new(Code::BadRequest, detail));
    let ReleaseManifest { workloads, commit, .. } = request;
    if !workloads.get(name).is_some_and(|gateway| gateway.spec.is_gateway()) {
        return bad_request(format!(
            "the workloads of the application {name} must include a gateway of that name"
        ));
    }
    if workloads.len() > WORKLOADS_MAX {
        return bad_request(format!(
            "too many workloads: {} (the limit is {WORKLOADS_MAX})",
            workloads.len()
        ));
    }
    let is_plain = |commit: &String| commit.bytes().all(|byte| byte.is_ascii_graphic());
    if commit.as_ref().is_some_and(|commit| commit.len() > COMMIT_BYTES_MAX || !is_plain(commit)) {
        return bad_request(format!(
            "the commit must have at most {COMMIT_BYTES_MAX} visible ASCII characters"
        ));
    }
    for (workload, manifest) in workloads {
        if environment::split(workload).1 != environment::split(name).1 {
            return bad_request(format!(
                "{workload} and its application {name} are in different environments"
            ));
        }
        if manifest.canary.is_some() {
            return bad_request(format!("set `canary` for the whole release, and not for {workload}"));
        }
    }
    Ok(())
}

fn check_cluster(view: &View, name: &str, request: &ReleaseManifest) -> Result<(), Problem> {
    let canary = view.applications.get(name).and_then(|application| view.canary_release(application));
    let detail = match (canary, request.canary) {
        _ if view.format_level < RELEASES => {
            format!("the application {name} can be deployed once all nodes are upgraded")
        }
        (Some(release), None) => describe_running_canary(name, release),
        (None, Some(_)) if !view.workloads.contains_key(name) => format!(
            "{name} is not deployed, and a canary needs an existing release for the other shards: deploy it \
             without --canary first"
        ),
        _ => return Ok(()),
    };
    Err(Problem::new(Code::Refused, detail))
}

/// Returns a warning for each new workload that lacks a secret which all the deployed ones have.
fn missing_secrets(view: &View, request: &ReleaseManifest) -> Vec<(String, String)> {
    let (deployed, new): (Vec<&String>, _) =
        request.workloads.keys().partition(|name| view.workloads.contains_key(*name));
    let names =
        |workload: &str| BTreeSet::from_iter(view.secrets.for_workload(workload).by_name.keys().cloned());
    // The secrets of a single workload may be its own.
    let shared = deployed.iter().map(|workload| names(workload)).reduce(|all, next| &all & &next);
    let shared = shared.filter(|_| deployed.len() > 1).unwrap_or_default();
    let warning = |workload: &String| {
        let missing = Vec::from_iter(&shared - &names(workload)).join(", ");
        let note = format!(
            "warning: {workload} is new, and lacks the secrets of the other workloads: {missing}. If it needs \
             one, run `shardloom secrets set {workload} NAME`"
        );
        (!missing.is_empty()).then(|| (workload.clone(), note))
    };
    new.into_iter().filter_map(warning).collect()
}

/// Many errors of a deploy leave out the workload, because a single deploy has only one.
fn name_workload(mut problem: Problem, workload: &str) -> Problem {
    if !problem.detail.contains(workload) {
        problem.detail = format!("{workload}: {}", problem.detail);
    }
    problem
}
