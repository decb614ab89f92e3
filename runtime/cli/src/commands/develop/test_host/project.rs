//! The workloads that a test runs, as their manifests define them.

use std::path::{Path, PathBuf};

use anyhow::Context;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::environment::Names;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};

use crate::listed_projects::Listing;
use crate::project::{PROJECT_FILE, Project, has_manifest};

/// A workload as a deploy of its project would create it.
pub(super) struct ProjectWorkload {
    /// The full name.
    pub(super) name: String,
    pub(super) spec: WorkloadSpec,
    pub(super) directory: PathBuf,
}

impl ProjectWorkload {
    /// Returns the workload whose directory is nearest at or above `start`.
    pub(super) fn find(start: &Path) -> anyhow::Result<Option<ProjectWorkload>> {
        let Ok(start) = start.canonicalize() else { return Ok(None) };
        for directory in start.ancestors() {
            let project = if has_manifest(directory) {
                Project::open(directory)?.with_listed(directory, None)?.pop().map(|(_, project)| project)
            } else {
                Listing::find(directory)?.map(|listing| listing.resolve(None)).transpose()?
            };
            if let Some(project) = project {
                return ProjectWorkload::new(directory.to_owned(), project).map(Some);
            }
        }
        Ok(None)
    }

    /// Returns the nearest gateway at or above `start`, followed by the workloads that it lists.
    pub(super) fn application(
        start: &Path,
        environment: Option<&str>,
    ) -> anyhow::Result<Vec<ProjectWorkload>> {
        let start = start.canonicalize().with_context(|| start.display().to_string())?;
        for directory in start.ancestors().filter(|directory| has_manifest(directory)) {
            let project = Project::open(directory)?;
            if project.is_gateway() {
                let mut projects = project.with_listed(directory, environment)?;
                projects.rotate_right(1);
                return projects
                    .into_iter()
                    .map(|(path, project)| ProjectWorkload::new(path, project))
                    .collect();
            }
        }
        anyhow::bail!(
            "no gateway found at or above {}: pass the directory of a {PROJECT_FILE} that has `key_from = \"none\"`",
            start.display()
        )
    }

    fn new(directory: PathBuf, mut project: Project) -> anyhow::Result<ProjectWorkload> {
        if !project.is_gateway() {
            // The default of a first deploy.
            project.deploy.state_scope.get_or_insert(StateScope::Object);
        }
        let name = project.workload_name();
        // No component runs here, so the digest is a placeholder.
        let spec = project.deploy.into_spec(Digest([0; 32]));
        let spec = spec.with_context(|| format!("the options of {name} in {PROJECT_FILE}"))?;
        Ok(ProjectWorkload { name, spec, directory })
    }

    pub(super) fn names(&self) -> Names<'_> {
        Names::new(&self.name, &self.spec.links)
    }
}
