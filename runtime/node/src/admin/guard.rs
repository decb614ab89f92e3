//! The guard for changes that destroy data or break an application as a side effect. Deploys, promotions,
//! rollbacks and undeploys all pass through it, whichever client requests them.

use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_protocol::workload::WorkloadSpec;

#[derive(Debug, Clone, Copy)]
pub enum GuardedChange<'a> {
    /// A version starts to run.
    Activate(&'a WorkloadSpec),
    Undeploy,
    DeleteState,
}

/// The conditions under which a client requests a change.
#[derive(Debug, Clone, Copy, Default)]
pub struct Consent {
    /// The version that the client has seen: the canary or, without one, the current version.
    pub expect: Option<u64>,
    /// Whether the client accepts the change's [`consequences`].
    pub force: bool,
}

impl Consent {
    /// Fails with `refused` if the workload is not at the expected version.
    pub fn check_version(self, view: &View, name: &str) -> Result<(), Problem> {
        let Some(expected) = self.expect else { return Ok(()) };
        let workload = view.workloads.get(name).ok_or_else(|| Problem::unknown_workload(view, name))?;
        let (role, version) = match &workload.canary {
            Some(canary) => ("canary", canary.workload.version),
            None => ("current version", workload.version),
        };
        if version == expected {
            return Ok(());
        }
        let detail = format!(
            "this request is for version {expected} of {name}, but its {role} is now {version}. Nothing was changed"
        );
        Err(Problem::new(Code::Refused, detail))
    }

    /// Fails with `needs-force` if the change has consequences that the client has not accepted.
    pub fn check_change(self, view: &View, name: &str, change: GuardedChange<'_>) -> Result<(), Problem> {
        self.check_consequences(&consequences(view, name, change))
    }

    /// Like [`Consent::check_change`], for versions of several workloads that start to run together.
    pub fn check_activations(self, view: &View, versions: &[(&str, &WorkloadSpec)]) -> Result<(), Problem> {
        let lists =
            versions.iter().map(|(name, spec)| consequences(view, name, GuardedChange::Activate(spec)));
        self.check_consequences(&Vec::from_iter(lists.flatten()))
    }

    fn check_consequences(self, list: &[String]) -> Result<(), Problem> {
        if self.force || list.is_empty() {
            return Ok(());
        }
        Err(Problem::new(Code::NeedsForce, list.join("\n")))
    }
}

/// Returns one sentence for each side effect of the change.
pub fn consequences(view: &View, name: &str, change: GuardedChange<'_>) -> Vec<String> {
    let classes = view.access_rules(name).unwrap_or_default().classes;
    let GuardedChange::Activate(next) = change else {
        let mut list = Vec::new();
        if let Some(gateways) = view.invokers.get(name).filter(|_| view.workloads.contains_key(name)) {
            let gateways = Vec::from_iter(gateways.iter().map(String::as_str)).join(", ");
            list.push(format!("{name} is in use by {gateways}, whose calls to it will fail."));
        }
        let belongs_to_application = view.invokers.contains_key(name) || !classes.is_empty();
        if matches!(change, GuardedChange::DeleteState) && belongs_to_application {
            let owner =
                if classes.is_empty() { "data of an application" } else { "Durable Objects of a Worker" };
            list.push(format!(
                "{name} holds the {owner}. Its state and secrets would be permanently deleted."
            ));
        }
        return list;
    };
    let lost_classes = classes.iter().filter(|class| next.object_classes().all(|other| other != *class));
    let mut list = Vec::from_iter(lost_classes.map(|lost| {
        format!(
            "{name} would lose the class {lost}, whose objects are stored under that name. To rename a class, \
             keep its name in the Wrangler file and write `export {{ NewName as {lost} }}`."
        )
    }));
    if let Some(current) = view.workloads.get(name) {
        list.extend(version_losses(name, &current.spec, next));
    }
    list
}

fn version_losses(name: &str, current: &WorkloadSpec, next: &WorkloadSpec) -> Vec<String> {
    let mut list = Vec::new();
    if current.is_gateway() {
        if !next.is_gateway() {
            list.push(format!(
                "{name} would no longer be a gateway. Once it has state, it cannot be rolled back to one."
            ));
        }
        let removed = current.hosts.difference(&next.hosts);
        list.extend(removed.map(|host| format!("{name} would stop serving {host}.")));
    }
    if let Some(seconds) =
        next.history_seconds.filter(|seconds| *seconds < current.history_seconds.unwrap_or(0))
    {
        let points = match seconds {
            0 => "all restore points".to_owned(),
            _ => format!("the restore points older than {seconds} s"),
        };
        list.push(format!("The new --history of {name} deletes {points}."));
    }
    list
}
