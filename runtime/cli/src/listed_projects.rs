//! The projects that a gateway lists in `workloads`, which are built and deployed with it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::grant::Grant;

use crate::project::{PROJECT_FILE, Project, ProjectKind};

impl Project {
    /// Returns the projects of one deploy in order, each with its directory: those that this project lists,
    /// and then itself, with a grant for each of them.
    pub(crate) fn with_listed(mut self, directory: &Path) -> anyhow::Result<Vec<(PathBuf, Project)>> {
        let mut names = BTreeSet::from([self.name.clone()]);
        let mut projects = Vec::new();
        for path in &self.gateway.workloads {
            let path = directory.join(path);
            let context = || format!("`workloads` in {}", directory.join(PROJECT_FILE).display());
            let project = open_listed(&path).with_context(context)?;
            ensure!(
                names.insert(project.name.clone()),
                "{}: two projects are named {}",
                context(),
                project.name
            );
            let grant = Grant::Invoke { workload: project.name.clone() };
            if !self.deploy.grants.contains(&grant) {
                self.deploy.grants.push(grant);
            }
            projects.push((path, project));
        }
        projects.push((directory.to_owned(), self));
        Ok(projects)
    }
}

fn open_listed(directory: &Path) -> anyhow::Result<Project> {
    ensure!(directory.is_dir(), "{} is not a directory", directory.display());
    let project = Project::open_as(directory, ProjectKind::Workload)?;
    let file = directory.join(PROJECT_FILE);
    let file = file.display();
    ensure!(!project.is_gateway(), "{file}: a gateway cannot call another gateway");
    match project.deploy.callers {
        None => bail!(
            "{file}: set `callers = \"token\"` in [deploy], or clients can bypass the gateway. To allow that, \
             set `callers = \"open\"`"
        ),
        Some(AuthMode::Jwt { .. }) => {
            bail!("{file}: a gateway cannot call a workload that requires a JWT; use `callers = \"token\"`")
        }
        Some(_) => Ok(project),
    }
}
