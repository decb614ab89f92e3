//! The projects that a gateway lists in `workloads`, which are built and deployed with it.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::mem::take;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::grant::Grant;

use crate::deploy_options::DeployOptions;
use crate::environment_options::EnvironmentOptions;
use crate::project::{PROJECT_FILE, Project, ProjectKind, check_name, has_manifest, is_built_in};
use crate::workload_names::WorkloadNames;

impl Project {
    /// Returns the projects of one deploy, each with its directory: those that this project lists, and then
    /// itself. Their options are those of the environment, and their links and grants hold full names.
    ///
    /// If an application lists this project, the result is that one workload of the application.
    pub(crate) fn with_listed(
        self,
        directory: &Path,
        environment: Option<&str>,
    ) -> anyhow::Result<Vec<(PathBuf, Project)>> {
        // A project with a manifest needs its application only for environments and for links to classes.
        if !self.is_gateway()
            && self.environments.is_empty()
            && let Ok(Some(listing)) = Listing::find(directory)
            && (environment.is_some() || listing.has_classes())
        {
            return Ok(vec![(directory.to_owned(), listing.resolve(environment)?)]);
        }
        self.resolve_all(directory, environment)
    }

    /// Returns the full name under which a result of [`Project::with_listed`] is deployed.
    pub(crate) fn workload_name(&self) -> String {
        self.names.full_name(&self.name)
    }

    /// Merges command-line flags into the options of a result of [`Project::with_listed`].
    pub(crate) fn apply_flags(&mut self, mut flags: DeployOptions) -> anyhow::Result<()> {
        let grants = take(&mut flags.grants);
        self.deploy = take(&mut self.deploy).merge(flags)?;
        for grant in grants {
            let grant = self.names.resolve_grant(&grant, &self.deploy.links)?;
            self.sibling_grants.retain(|other| *other != grant);
            self.deploy.grants.push(grant);
        }
        Ok(())
    }

    fn resolve_all(
        mut self,
        directory: &Path,
        environment: Option<&str>,
    ) -> anyhow::Result<Vec<(PathBuf, Project)>> {
        let file = directory.join(PROJECT_FILE);
        let overrides = self.environment(environment).with_context(|| file.display().to_string())?.cloned();
        let context = || format!("`workloads` in {}", file.display());
        let mut names = WorkloadNames { environment: environment.map(str::to_owned), ..Default::default() };
        names.members.insert(self.name.clone());
        let mut projects = Vec::new();
        for path in &self.gateway.workloads {
            let project = self.open_listed(directory, path).with_context(context)?;
            let name = &project.name;
            ensure!(names.members.insert(name.clone()), "{}: two projects are named {name}", context());
            if !has_manifest(&directory.join(path)) {
                names.classes.insert(directory_name(path).to_owned(), name.clone());
            }
            projects.push((directory.join(path), project));
        }
        self.check_tables(&names).with_context(|| file.display().to_string())?;

        let listed = Vec::from_iter(projects.iter().map(|(_, project)| names.full_name(&project.name)));
        for (path, project) in &mut projects {
            let overrides = overrides.as_ref().map(|overrides| overrides.for_listed(directory_name(path)));
            project.resolve(&names, overrides)?;
            if has_manifest(path) {
                project.check_callable().with_context(|| path.join(PROJECT_FILE).display().to_string())?;
            } else {
                let table = || format!("[workloads.{}] in {}", directory_name(path), file.display());
                project.check_callable().with_context(table)?;
                project.grant_siblings(&listed);
            }
        }
        self.resolve(&names, overrides)?;
        for workload in listed {
            self.add_grant(Grant::Invoke { workload });
        }
        projects.push((directory.to_owned(), self));
        Ok(projects)
    }

    fn environment(&self, name: Option<&str>) -> anyhow::Result<Option<&EnvironmentOptions>> {
        let Some(name) = name else { return Ok(None) };
        let known = Vec::from_iter(self.environments.keys().map(String::as_str)).join(", ");
        let advice = format!("omit --env for production. For a new, empty copy, add the table [env.{name}]");
        match self.environments.get(name) {
            None if known.is_empty() => bail!("unknown environment {name}: {advice}"),
            None => bail!("unknown environment {name}: use one of {known}, or {advice}"),
            options => Ok(options),
        }
    }

    fn open_listed(&self, root: &Path, path: &Path) -> anyhow::Result<Project> {
        let directory = root.join(path);
        ensure!(directory.is_dir(), "{} is not a directory", directory.display());
        if !has_manifest(&directory) {
            let context = || format!("{} has no {PROJECT_FILE}", directory.display());
            return self.class_project(root, path).with_context(context);
        }
        let project = Project::open_as(&directory, ProjectKind::Workload)?;
        ensure!(
            project.environments.is_empty(),
            "{}: move [env.NAME] to [env.NAME.workloads.{}] in the gateway's manifest",
            directory.join(PROJECT_FILE).display(),
            directory_name(path)
        );
        Ok(project)
    }

    /// Returns the project of a listed directory that has no manifest.
    fn class_project(&self, root: &Path, path: &Path) -> anyhow::Result<Project> {
        ensure!(
            self.language.is_javascript(),
            "only TypeScript and JavaScript classes can omit it, and this application is in {}",
            self.language
        );
        ensure!(
            path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)),
            "only a class inside the application's directory can omit it"
        );
        ensure!(
            !self
                .gateway
                .assets
                .as_ref()
                .is_some_and(|assets| root.join(path).starts_with(root.join(assets))),
            "move it out of `assets`, where its source would become public"
        );
        let name = format!("{}-{}", self.name, directory_name(path));
        check_name(&name)?;
        let shared = DeployOptions {
            callers: Some(AuthMode::NamedToken),
            config: self.deploy.config.clone(),
            links: self.deploy.links.clone(),
            ..DeployOptions::default()
        };
        let mut deploy =
            shared.merge(self.workloads.get(directory_name(path)).cloned().unwrap_or_default())?;
        // The path is relative to the application's manifest.
        let shard_function = deploy.shard_function.as_mut().filter(|function| !is_built_in(function));
        for function in shard_function.into_iter().chain(&mut deploy.pool_function) {
            *function = std::path::absolute(root.join(&function))?;
        }
        Ok(Project { deploy, ..Project::new(&name, ProjectKind::Workload, self.language) })
    }

    /// Rejects tables that would have no effect, and a class whose link would hide another workload.
    fn check_tables(&self, names: &WorkloadNames) -> anyhow::Result<()> {
        let listed = BTreeSet::from_iter(self.gateway.workloads.iter().map(|path| directory_name(path)));
        let unlisted = "names no directory in `workloads` of [gateway]";
        for name in self.workloads.keys() {
            ensure!(listed.contains(name.as_str()), "[workloads.{name}] {unlisted}");
            ensure!(
                names.classes.contains_key(name),
                "{name} has its own {PROJECT_FILE}: delete that file, or move [workloads.{name}] to its \
                 [deploy]"
            );
        }
        for (environment, options) in &self.environments {
            for name in options.workloads.keys() {
                ensure!(listed.contains(name.as_str()), "[env.{environment}.workloads.{name}] {unlisted}");
            }
        }
        // No workload can call a gateway, so a class may have the application's name.
        match names.classes.keys().find(|name| **name != self.name && names.members.contains(*name)) {
            Some(name) => bail!("{name} is the name of both a directory and another workload: rename one"),
            None => Ok(()),
        }
    }

    fn resolve(
        &mut self,
        names: &WorkloadNames,
        overrides: Option<EnvironmentOptions>,
    ) -> anyhow::Result<()> {
        self.names = names.clone();
        let workload = self.workload_name();
        let stated_links = overrides.as_ref().map(|overrides| overrides.links.clone()).unwrap_or_default();
        let options = &mut self.deploy;
        if let Some(overrides) = overrides {
            overrides.apply(options);
        }
        options.links =
            names.resolve_links(&options.links, &stated_links).with_context(|| workload.clone())?;
        for grant in &mut options.grants {
            *grant = names.resolve_grant(grant, &options.links).with_context(|| workload.clone())?;
        }
        Ok(())
    }

    fn check_callable(&self) -> anyhow::Result<()> {
        ensure!(!self.is_gateway(), "a gateway cannot call another gateway");
        match self.deploy.callers {
            None => bail!(
                "set `callers = \"token\"` in [deploy], or clients can bypass the gateway. To allow that, set \
                 `callers = \"open\"`"
            ),
            Some(AuthMode::Jwt { .. }) => {
                bail!("a gateway cannot call a workload that requires a JWT; use `callers = \"token\"`")
            }
            Some(_) => Ok(()),
        }
    }

    fn grant_siblings(&mut self, listed: &[String]) {
        let own_name = self.workload_name();
        for name in listed.iter().filter(|name| **name != own_name) {
            for grant in [Grant::Call { workload: name.clone() }, Grant::Ask { workload: name.clone() }] {
                if self.add_grant(grant.clone()) {
                    self.sibling_grants.push(grant);
                }
            }
        }
    }

    /// Returns whether the grant is new.
    fn add_grant(&mut self, grant: Grant) -> bool {
        let is_new = !self.deploy.grants.contains(&grant);
        if is_new {
            self.deploy.grants.push(grant);
        }
        is_new
    }
}

/// An entry in the `workloads` of an application.
pub(crate) struct Listing {
    /// The application's directory.
    pub(crate) root: PathBuf,
    application: Project,
    index: usize,
}

impl Listing {
    /// Returns the entry for `directory`, if the nearest project above it lists it.
    pub(crate) fn find(directory: &Path) -> anyhow::Result<Option<Listing>> {
        let Ok(absolute) = directory.canonicalize() else { return Ok(None) };
        let Some(root) = absolute.ancestors().skip(1).find(|parent| has_manifest(parent)) else {
            return Ok(None);
        };
        let application = Project::open(root)?;
        let is_entry = |path: &PathBuf| root.join(path).canonicalize().is_ok_and(|path| path == absolute);
        let index = application.gateway.workloads.iter().position(is_entry);
        Ok(index.map(|index| Listing { root: root.to_owned(), application, index }))
    }

    /// Returns the listed project, as [`Project::with_listed`] returns it for the application.
    pub(crate) fn resolve(self, environment: Option<&str>) -> anyhow::Result<Project> {
        Ok(self.application.resolve_all(&self.root, environment)?.swap_remove(self.index).1)
    }

    fn has_classes(&self) -> bool {
        self.application.gateway.workloads.iter().any(|path| !has_manifest(&self.root.join(path)))
    }
}

fn directory_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
