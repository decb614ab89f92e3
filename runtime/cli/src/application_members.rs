//! The `--app` flag, and the workloads that it selects. Every command finds them here.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use clap::Args;
use shardloom_api::workloads::{self, Workload};
use shardloom_api::{Code, access, applications};
use shardloom_control::TokenLimits;
use shardloom_protocol::durable_objects::worker_of;
use shardloom_protocol::environment::{qualify, split};
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_protocol::workload::WorkloadSpec;

use crate::client::{Client, ClientError};
use crate::output;

#[derive(Args)]
#[group(skip)]
pub(crate) struct ApplicationFlag {
    /// Select a gateway and all its workloads, such as `tracker` or `tracker@staging`.
    #[arg(long, value_name = "APPLICATION")]
    pub(crate) app: Option<String>,
}

/// The workloads of an application. They are all in its environment.
pub(crate) struct Members {
    /// The gateway's full name.
    pub(crate) application: String,
    /// Whether the cluster still knows the members once the gateway is undeployed.
    pub(crate) has_releases: bool,
    /// The gateway comes first.
    pub(crate) list: Vec<Member>,
}

pub(crate) struct Member {
    pub(crate) name: String,
    /// Whether only earlier releases have the workload. It may still hold data.
    pub(crate) is_former: bool,
    pub(crate) deployment: Option<Workload>,
    /// The workloads outside the application that have a grant for this one, as far as the token sees them.
    pub(crate) outside_users: Vec<String>,
}

impl Member {
    /// Returns whether the workload is deployed, and is not a gateway.
    pub(crate) fn runs_objects(&self) -> bool {
        self.deployment.as_ref().is_some_and(|workload| !workload.spec.is_gateway())
    }

    /// Returns a sentence about the workload's users outside the application, if it has any.
    pub(crate) fn describe_sharing(&self) -> Option<String> {
        (!self.outside_users.is_empty())
            .then(|| format!("{} is also used by {}", self.name, self.outside_users.join(", ")))
    }
}

impl Members {
    /// Like [`Members::find`], but fails if there is no such application.
    pub(crate) fn read(client: &Client, application: &str) -> anyhow::Result<Members> {
        Members::find(client, application, &[])?.with_context(|| {
            format!("there is no application {application}; run `shardloom workloads` to list the gateways")
        })
    }

    /// Reads the members from the application's releases or, without any, from its gateway's grants.
    /// `planned` has the workloads of a deploy that has yet to happen. Fails unless the token covers all
    /// members, so that no command mistakes a part for the whole.
    pub(crate) fn find(
        client: &Client,
        application: &str,
        planned: &[String],
    ) -> anyhow::Result<Option<Members>> {
        let released = match client.read_resource(&applications::SHOW, application) {
            Err(ClientError::Rejected { problem, .. })
                if problem.is(Code::UnknownWorkload) || problem.is(Code::UnknownRoute) =>
            {
                None
            }
            response => Some(response?.value),
        };
        let deployed = client.read(&workloads::LIST)?.value;
        let spec_of = |name: &str| deployed.iter().find(|other| other.name == name).map(|found| &found.spec);
        let (mut current, mut former) = (BTreeSet::from_iter(planned.iter().cloned()), BTreeSet::new());
        match (&released, spec_of(application)) {
            (_, Some(spec)) if !spec.is_gateway() => {
                bail!("{application} is a single workload, not an application's gateway: omit --app")
            }
            (Some(released), _) => {
                current.extend(released.workloads.iter().cloned());
                former.extend(released.former_workloads.iter().cloned());
            }
            (None, Some(gateway)) => current.extend(own_targets(application, gateway)),
            (None, None) if planned.is_empty() => return Ok(None),
            (None, None) => {}
        }
        let scope = read_scope(client)?;
        let hidden = Vec::from_iter(current.union(&former).filter(|name| !scope.covers(name)).cloned());
        ensure!(
            hidden.is_empty(),
            "the token is limited to {}, but {application} also has {}; nothing was changed",
            scope.format_workloads(),
            hidden.join(", ")
        );
        // An undeployed workload may have left state. One that is deployed but not listed above has moved to
        // another application.
        let releases = released.iter().flat_map(|released| &released.releases);
        let mentioned = releases.flat_map(|release| release.versions.keys());
        former.extend(mentioned.filter(|name| scope.covers(name) && spec_of(name).is_none()).cloned());
        let members = Members::new(application, &current, &former, &deployed);
        Ok(Some(Members { has_releases: released.is_some(), ..members }))
    }

    /// Returns the members in a backup, with their users in the cluster. `is_own_backup` is set if the backup
    /// holds only this application.
    pub(crate) fn in_backup(
        client: &Client,
        application: &str,
        saved: &BTreeMap<String, SavedWorkloadState>,
        is_own_backup: bool,
    ) -> anyhow::Result<Members> {
        let names =
            if is_own_backup { saved.keys().cloned().collect() } else { saved_members(application, saved)? };
        let deployed = client.read(&workloads::LIST)?.value;
        let mut members = Members::new(application, &names, &BTreeSet::new(), &deployed);
        // A workload that the application has gained since the backup is not an outsider.
        let own = Members::find(client, application, &[])?.map(|now| now.names()).unwrap_or_default();
        for member in &mut members.list {
            member.outside_users.retain(|user| !own.contains(user));
        }
        Ok(members)
    }

    fn new(
        application: &str,
        current: &BTreeSet<String>,
        former: &BTreeSet<String>,
        deployed: &[Workload],
    ) -> Members {
        let others = current.union(former).map(String::as_str);
        let others = others.filter(|name| *name != application && split(name).1 == split(application).1);
        let names = Vec::from_iter([application].into_iter().chain(others));
        let member = |name: &str| {
            let is_outside_user = |user: &&Workload| {
                name != application
                    && !names.contains(&user.name.as_str())
                    && user.spec.grants.iter().any(|grant| grant.workload() == Some(name))
            };
            Member {
                name: name.to_owned(),
                is_former: name != application && !current.contains(name),
                deployment: deployed.iter().find(|workload| workload.name == name).cloned(),
                outside_users: deployed
                    .iter()
                    .filter(is_outside_user)
                    .map(|user| user.name.clone())
                    .collect(),
            }
        };
        let list = names.iter().copied().map(member).collect();
        Members { application: application.to_owned(), has_releases: false, list }
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.list.iter().map(|member| member.name.clone()).collect()
    }

    /// Returns the members that can write, and have timers and messages. Fails if there are none.
    pub(crate) fn running_objects(&self) -> anyhow::Result<Vec<&Member>> {
        let members = Vec::from_iter(self.list.iter().filter(|member| member.runs_objects()));
        ensure!(!members.is_empty(), "{} has no deployed workload with objects", self.application);
        Ok(members)
    }

    /// Returns whether a member has the name under which a Worker's Durable Objects are deployed.
    pub(crate) fn is_worker_objects(&self, member: &Member) -> bool {
        worker_of(&member.name).is_some_and(|worker| worker == self.application)
    }
}

/// Returns the workloads that a gateway calls, except for those that it reaches only through a link to the
/// outside. The link of one of its own classes leads from `CLASS` to `APPLICATION-CLASS`.
fn own_targets(application: &str, gateway: &WorkloadSpec) -> BTreeSet<String> {
    let (name, environment) = split(application);
    let is_own = |target: &&str| {
        let mut aliases = gateway.links.iter().filter(|(_, linked)| linked == target).peekable();
        aliases.peek().is_none()
            || aliases.any(|(alias, _)| qualify(&format!("{name}-{alias}"), environment) == *target)
    };
    let targets = gateway.invoked_workloads().filter(|target| split(target).1 == environment);
    targets.filter(is_own).map(str::to_owned).collect()
}

/// Finds the members in a cluster's backup, which has no releases. They are the targets of the gateway's
/// running versions, and those of its earlier versions that no other gateway has taken over.
fn saved_members(
    application: &str,
    saved: &BTreeMap<String, SavedWorkloadState>,
) -> anyhow::Result<BTreeSet<String>> {
    let gateways = BTreeMap::from_iter(saved.iter().filter_map(|(name, state)| match state {
        SavedWorkloadState::Deployed(workload)
            if workload.running().any(|version| version.spec.is_gateway()) =>
        {
            Some((name.as_str(), workload))
        }
        _ => None,
    }));
    let Some(gateway) = gateways.get(application) else {
        let known = Vec::from_iter(gateways.into_keys()).join(", ");
        bail!(
            "the backup has no deployed application {application}; it has {}. To restore an undeployed one, \
             name its workloads with --workload",
            if known.is_empty() { "none" } else { &known }
        );
    };
    let running_targets = |name: &str| {
        BTreeSet::from_iter(gateways[name].running().flat_map(|version| own_targets(name, &version.spec)))
    };
    let others = gateways.keys().filter(|name| **name != application);
    let taken = BTreeSet::from_iter(others.flat_map(|name| running_targets(name)));
    let earlier = gateway.versions.iter().flat_map(|version| own_targets(application, &version.spec));
    let names = earlier.filter(|name| !taken.contains(name)).chain(running_targets(application));
    Ok(names.filter(|name| saved.contains_key(name)).collect())
}

fn read_scope(client: &Client) -> anyhow::Result<TokenLimits> {
    let patterns = client.read(&access::ME)?.value.bounds.workloads;
    let workloads = patterns.iter().map(|pattern| pattern.parse()).collect::<Result<_, _>>()?;
    Ok(TokenLimits { workloads, ..TokenLimits::default() })
}

/// Makes a change to each member, even if it fails for one. The error then names the members that are left,
/// followed by `advice`.
pub(crate) fn change_each<'a, T>(
    members: &[&'a Member],
    advice: &str,
    mut change: impl FnMut(&Member) -> Result<T, ClientError>,
) -> anyhow::Result<Vec<(&'a Member, T)>> {
    let (mut done, mut failed, mut first_error) = (Vec::new(), Vec::new(), None);
    for member in members.iter().copied() {
        match change(member) {
            Ok(result) => done.push((member, result)),
            Err(error) => {
                failed.push(member);
                first_error.get_or_insert(error);
            }
        }
    }
    let Some(error) = first_error else { return Ok(done) };
    let others = match done.is_empty() {
        true => String::new(),
        false => format!(", and succeeded for {}", format_names(done.iter().map(|(member, _)| *member))),
    };
    let context = format!("the command failed for {}{others}. {advice}. Cause", format_names(failed));
    Err(anyhow::Error::from(error).context(context))
}

/// Like [`change_each`], for an idempotent change that also applies to shared members, with a warning.
pub(crate) fn change_including_shared<'a, T>(
    members: &[&'a Member],
    change: impl FnMut(&Member) -> Result<T, ClientError>,
) -> anyhow::Result<Vec<(&'a Member, T)>> {
    for sharing in members.iter().filter_map(|member| member.describe_sharing()) {
        output::print_stderr(format!("shardloom: warning: {sharing}"));
    }
    change_each(members, "Repeat it to finish", change)
}

pub(crate) fn format_names<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    Vec::from_iter(members.into_iter().map(|member| member.name.as_str())).join(", ")
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::key_from::KeyFrom;
    use shardloom_protocol::saved::{SavedVersion, SavedWorkload};
    use shardloom_protocol::workload::HttpSpec;

    use super::*;

    fn gateway(targets: &[&str], links: &[(&str, &str)]) -> WorkloadSpec {
        let http =
            HttpSpec { key_from: KeyFrom::None, reuse: Default::default(), bodies: Default::default() };
        WorkloadSpec {
            http: Some(http),
            grants: targets.iter().map(|target| format!("invoke:{target}").parse().unwrap()).collect(),
            links: links.iter().map(|(alias, target)| (alias.to_string(), target.to_string())).collect(),
            ..WorkloadSpec::default()
        }
    }

    /// The last spec is the current one.
    fn deployed(specs: Vec<WorkloadSpec>) -> SavedWorkloadState {
        let newest = specs.len() as u64;
        let versions = (1..).zip(specs).map(|(version, spec)| SavedVersion { version, before: None, spec });
        SavedWorkloadState::Deployed(SavedWorkload {
            current: newest,
            newest,
            versions: versions.collect(),
            canary: None,
            require_labels: BTreeMap::new(),
        })
    }

    #[test]
    fn grants_exclude_other_environments_and_links() {
        let spec = gateway(
            &["org@pr", "shop-cart@pr", "bank@pr", "mail", "mail@live"],
            &[("cart", "shop-cart@pr"), ("payments", "bank@pr"), ("mail", "mail")],
        );
        assert_eq!(Vec::from_iter(own_targets("shop@pr", &spec)), ["org@pr", "shop-cart@pr"]);
    }

    #[test]
    fn backup_has_former_members_unless_another_gateway_took_them() {
        let versions = vec![gateway(&["former", "moved", "deleted"], &[]), gateway(&["cart", "shared"], &[])];
        let mut saved = BTreeMap::from([
            ("shop".to_owned(), deployed(versions)),
            ("blog".to_owned(), deployed(vec![gateway(&["moved", "shared"], &[])])),
        ]);
        let others = ["former", "moved", "cart", "shared", "unrelated"];
        saved.extend(others.map(|name| (name.to_owned(), SavedWorkloadState::Rows)));
        assert_eq!(Vec::from_iter(saved_members("shop", &saved).unwrap()), ["cart", "former", "shared"]);
        assert!(saved_members("cart", &saved).unwrap_err().to_string().contains("it has blog, shop"));
    }
}
