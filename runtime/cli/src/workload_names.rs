//! Turns the workload names in a manifest's links and grants into the full names of deployed workloads.
//!
//! In an environment, a link or grant leads outside the application only if that environment's own `links`
//! say so.

use std::collections::BTreeSet;

use anyhow::{anyhow, ensure};
use shardloom_protocol::environment::{Links, qualify};
use shardloom_protocol::grant::Grant;

/// The workloads of an application in one environment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WorkloadNames {
    pub(crate) environment: Option<String>,
    /// The project names, including the gateway's.
    pub(crate) members: BTreeSet<String>,
    /// The project name of each class that has no manifest, by the name of its directory.
    pub(crate) classes: Links,
}

impl WorkloadNames {
    /// Returns the name under which a project is deployed.
    pub(crate) fn full_name(&self, project: &str) -> String {
        qualify(project, self.environment.as_deref())
    }

    /// Resolves a workload's links, and adds one for each class. `stated` are those that the environment has
    /// set.
    pub(crate) fn resolve_links(&self, links: &Links, stated: &Links) -> anyhow::Result<Links> {
        let classes = self.classes.iter().map(|(name, project)| (name.clone(), self.full_name(project)));
        let mut resolved = Links::from_iter(classes);
        for (name, target) in links {
            ensure!(
                self.member(name).is_none(),
                "remove {name} from `links`, because it names a workload of this application"
            );
            let target = match self.member(target) {
                Some(member) => member,
                None if self.environment.is_none() || stated.contains_key(name) => target.clone(),
                None => return Err(self.unmapped(&format!("the link {name}"), name, target)),
            };
            resolved.insert(name.clone(), target);
        }
        Ok(resolved)
    }

    /// Resolves the workload that a grant names, through the holder's resolved links.
    pub(crate) fn resolve_grant(&self, grant: &Grant, links: &Links) -> anyhow::Result<Grant> {
        let mut resolved = grant.clone();
        if let Grant::Call { workload } | Grant::Ask { workload } | Grant::Invoke { workload } = &mut resolved
        {
            match links.get(workload).cloned().or_else(|| self.member(workload)) {
                Some(target) => *workload = target,
                None if self.environment.is_none() || links.values().any(|target| target == workload) => {}
                None => return Err(self.unmapped(&format!("the grant {grant}"), workload, workload)),
            }
        }
        Ok(resolved)
    }

    /// Returns the full name of the application's workload that `name` refers to.
    fn member(&self, name: &str) -> Option<String> {
        self.classes.get(name).or_else(|| self.members.get(name)).map(|project| self.full_name(project))
    }

    fn unmapped(&self, subject: &str, name: &str, target: &str) -> anyhow::Error {
        let environment = self.environment.as_deref().unwrap_or_default();
        anyhow!(
            "{subject} leads outside the application, so [env.{environment}] must map it. Add \
             `links = {{ {name:?} = \"{target}@{environment}\" }}` for a separate copy, or \
             `links = {{ {name:?} = {target:?} }}` to share that workload and its data"
        )
    }
}
