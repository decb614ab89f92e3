//! Promotes an application's canary release, or rolls the application back.

use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_control::releases::{Application, ReleaseRecord};
use shardloom_control::{ReleaseChange, describe_running_canary};

use crate::admin::guard::Consent;
use crate::admin::versions::{VersionChangeOutcome, VersionPlan, commit_all};
use crate::server::NodeServer;
use crate::server::workload_locks::WorkloadChange;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SwitchRequest {
    Promote,
    /// Cancels the canary or, without one, returns to this release or to the previous one.
    RollBack(Option<u64>),
}

#[derive(Debug)]
pub struct SwitchOutcome {
    /// The release that is now current.
    pub release: u64,
    /// The previously current release.
    pub before: u64,
    /// The canary that was cancelled.
    pub canary: Option<u64>,
    pub workloads: Vec<VersionChangeOutcome>,
    pub notes: Vec<String>,
}

/// Switches all workloads of the application `name`. `consent` refers to a release, and not to a version.
pub async fn switch(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    request: SwitchRequest,
    consent: Consent,
) -> Result<SwitchOutcome, Problem> {
    let kind =
        if request == SwitchRequest::Promote { WorkloadChange::Promotion } else { WorkloadChange::Rollback };
    // A rollback that waits for the locks of a deploy must not undo that deploy.
    let application = super::find(&server.cluster.view(), name)?;
    let _locks = server.workload_locks.acquire_all(kind, application.all_workloads()).await?;
    let view = server.cluster.view();
    let (before, canary) = (application.current, view.canary_release(&application));
    let running = canary.unwrap_or(before);
    if let Some(expected) = consent.expect.filter(|expected| *expected != running) {
        return refuse(format!(
            "this request is for release {expected} of {name}, but it now runs release {running}. Nothing was changed"
        ));
    }
    let (release, change) = match (request, canary) {
        (SwitchRequest::Promote, Some(release)) => (release, ReleaseChange::Promote { release }),
        (SwitchRequest::Promote, None) => {
            return refuse(format!(
                "{name} has no canary release: start one with `shardloom deploy DIR --canary 5%`"
            ));
        }
        (SwitchRequest::RollBack(to), Some(_)) if to.is_none_or(|to| to == before) => {
            (before, ReleaseChange::CancelCanary)
        }
        (SwitchRequest::RollBack(_), Some(canary)) => return refuse(describe_running_canary(name, canary)),
        (SwitchRequest::RollBack(to), None) => {
            let Some(release) = to.or_else(|| application.current_release()?.before) else {
                return refuse(format!("{name} has no release before release {before}"));
            };
            (release, ReleaseChange::RollBack { release })
        }
    };
    let (record, running_record) =
        (find_release(&application, name, release)?, find_release(&application, name, running)?);
    let plans = match change {
        ReleaseChange::CancelCanary => plan_cancellation(authorization, &view, running_record)?,
        _ => plan_activation(authorization, &view, name, release, record)?,
    };
    if plans.is_empty() && release == running {
        return refuse(format!("release {release} of {name} is already the current release"));
    }
    let combine = |steps| super::entry(name, application.activation, &change, steps);
    let workloads = Box::pin(commit_all(server, authorization, plans, consent, &combine)).await?;
    let others = running_record.versions.keys().filter(|other| !record.versions.contains_key(*other));
    let notes = others.filter(|other| view.workloads.contains_key(*other)).map(|other| {
        format!("{other} is not part of release {release}. It stays deployed, and keeps its objects")
    });
    let canary = canary.filter(|_| change == ReleaseChange::CancelCanary);
    Ok(SwitchOutcome { release, before, canary, workloads, notes: notes.collect() })
}

fn find_release<'a>(
    application: &'a Application,
    name: &str,
    release: u64,
) -> Result<&'a ReleaseRecord, Problem> {
    let Some(record) = application.releases.get(&release) else {
        return refuse(format!(
            "{name} has no release {release}: list its releases with `shardloom releases {name}`"
        ));
    };
    Ok(record)
}

/// Plans the changes after which all shards run the release.
fn plan_activation(
    authorization: &AuthorizedAction,
    view: &View,
    name: &str,
    release: u64,
    record: &ReleaseRecord,
) -> Result<Vec<VersionPlan>, Problem> {
    let mut plans = Vec::new();
    for (member, id) in &record.versions {
        authorization.check_covers(member)?;
        let Some(workload) = view.workloads.get(member).filter(|workload| workload.retains(*id)).cloned()
        else {
            return refuse(format!(
                "release {release} of {name} needs version {} of {member}, which is no longer retained. Nothing was \
                 changed. Choose another release from `shardloom releases {name}`, or deploy its source again",
                id.version
            ));
        };
        match workload.canary_id() {
            Some(canary) if canary == *id => plans.push(VersionPlan::promotion(workload)?),
            Some(_) => {
                return refuse(format!(
                    "{member} has a canary of its own: first run `shardloom promote {member}` or `shardloom \
                     rollback {member}`"
                ));
            }
            None if workload.version_id() == *id => {}
            None => plans.push(VersionPlan::rollback(view, workload, Some(id.version))?),
        }
    }
    Ok(plans)
}

/// Plans the end of a canary release's canaries.
fn plan_cancellation(
    authorization: &AuthorizedAction,
    view: &View,
    record: &ReleaseRecord,
) -> Result<Vec<VersionPlan>, Problem> {
    let mut plans = Vec::new();
    for (member, id) in &record.versions {
        authorization.check_covers(member)?;
        if let Some(workload) =
            view.workloads.get(member).filter(|workload| workload.canary_id() == Some(*id))
        {
            plans.push(VersionPlan::rollback(view, Arc::clone(workload), None)?);
        }
    }
    Ok(plans)
}

fn refuse<T>(detail: String) -> Result<T, Problem> {
    Err(Problem::new(Code::Refused, detail))
}
