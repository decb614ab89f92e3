//! Finds the list of migrations for `shardloom migrate`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use shardloom_host::sql::migration_hashes;
use shardloom_host::{DeclaredSettings, Limits, declared_migrations};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::environment;
use shardloom_protocol::migrations::MigrationScript;
use shardloom_protocol::workload::{WorkloadLimits, WorkloadSpec};

use crate::client::Client;
use crate::commands::develop::build::{BuildPolicy, project_component};
use crate::commands::objects::sql::migrate::{deployed_migrations, read_migrations};
use crate::listed_projects::Listing;
use crate::project::{Project, ProjectKind, has_manifest};
use crate::prompt::PromptMode;

const NO_LIST: &str = "does not list its migrations, as only current TypeScript and Python builds do. \
    Pass the files of all migrations instead, oldest first";

pub(super) struct MigrationSource {
    pub(super) migrations: Vec<MigrationScript>,
    /// The limits that the migrations will run under, where they may differ from the deployed ones.
    pub(super) limits: WorkloadLimits,
    /// The workload's current version.
    pub(super) version: u64,
    /// Whether that version has these migrations, if that is known.
    is_deployed: Option<bool>,
}

impl MigrationSource {
    pub(super) fn resolve(
        client: &Client,
        workload: &str,
        paths: &[PathBuf],
    ) -> anyhow::Result<MigrationSource> {
        ensure!(
            !workload.starts_with('.') && !workload.contains('/'),
            "pass the workload's name before {workload}"
        );
        let (version, deployed) = deployed_migrations(client, workload)?;
        let is_build = |path: &Path| {
            has_manifest(path)
                || matches!(Listing::find(path), Ok(Some(_)))
                || path.extension().is_some_and(|extension| extension == "wasm")
        };
        let (migrations, limits) = match paths {
            [] => (
                deployed.clone().with_context(|| format!("version {version} of {workload} {NO_LIST}"))?,
                None,
            ),
            [path] if is_build(path) => {
                read_build(path, workload).map(|(migrations, limits)| (migrations, Some(limits)))?
            }
            _ => (read_migrations(paths)?, None),
        };
        let is_same = deployed.map(|deployed| migration_hashes(&deployed) == migration_hashes(&migrations));
        // A build that has a list differs from a deployed component that has none.
        let is_deployed = is_same.or(limits.map(|_| false));
        Ok(MigrationSource { migrations, limits: limits.unwrap_or_default(), version, is_deployed })
    }

    /// Guards against a forgotten `--dry-run`. An applied migration can never be edited.
    pub(super) fn check_deployed(&self, workload: &str, yes: bool) -> anyhow::Result<()> {
        let version = self.version;
        match self.is_deployed {
            Some(true) => Ok(()),
            Some(false) => bail!(
                "these are not the migrations of version {version} of {workload}, so nothing was changed. \
                 Try them with --dry-run, or first deploy them to all shards"
            ),
            None if !yes && PromptMode::detect(false) == PromptMode::NonInteractive => bail!(
                "the files cannot be checked against version {version} of {workload}, so nothing was changed. \
                 Try them with --dry-run, or pass --yes to apply them"
            ),
            None => PromptMode::detect(yes).guard(&format!(
                "this applies {} migration(s) to the objects of {workload}. Version {version} does not \
                 list its migrations, so the files cannot be checked against it.",
                self.migrations.len()
            )),
        }
    }
}

/// Opens the project in `directory`. For an application, returns its project for `workload`.
fn open_project(directory: &Path, workload: &str) -> anyhow::Result<(PathBuf, Project)> {
    let project = Project::open_as(directory, ProjectKind::Workload)?;
    if !project.is_gateway() {
        return Ok((directory.to_owned(), project));
    }
    let mut projects = project.with_listed(directory, environment::split(workload).1)?.into_iter();
    let found = projects.find(|(_, project)| project.workload_name() == workload);
    found.with_context(|| format!("the application in {} has no workload {workload}", directory.display()))
}

fn read_build(path: &Path, workload: &str) -> anyhow::Result<(Vec<MigrationScript>, WorkloadLimits)> {
    let (component, mut spec) = if path.is_dir() {
        let (directory, project) = open_project(path, workload)?;
        (
            project_component(&directory, &project, BuildPolicy::IfNeeded)?,
            project.deploy.into_spec(Digest::default())?,
        )
    } else {
        (path.to_owned(), WorkloadSpec::default())
    };
    let bytes = fs::read(&component).with_context(|| component.display().to_string())?;
    DeclaredSettings::from_component(&bytes)?.apply(&mut spec);
    if path.is_dir() {
        // A deploy of the project returns the limits that it omits to their defaults.
        let Limits { deadline_ms, memory_bytes, batch_bytes, .. } = Limits::from_workload(&spec.limits);
        spec.limits = WorkloadLimits {
            deadline_ms: Some(deadline_ms),
            memory_bytes: Some(memory_bytes),
            batch_bytes: Some(batch_bytes),
            ..spec.limits
        };
    }
    Ok((declared_migrations(&bytes).with_context(|| format!("{} {NO_LIST}", path.display()))?, spec.limits))
}
