//! Resolves a path that a user gives, either a component file or a project directory, to a built component.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::fingerprint::{BuildStatus, CurrentCode};
use super::{assemble, build, generate_files};
use crate::output;
use crate::project::{Project, ProjectKind};

/// The number of JavaScript projects that are built at once. Each build takes a few hundred MiB.
const CONCURRENT_BUILDS_MAX: usize = 4;

/// Whether a command builds a project whose component is missing or out of date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BuildPolicy {
    Always,
    IfNeeded,
    /// Also replaces a component that was not built here.
    UnlessCurrent,
    Never,
}

/// Returns the component file for `path`. A directory must be a project of this kind. A file is returned as
/// it is, and its kind is checked when it is loaded.
pub(crate) fn resolve_component(
    path: &Path,
    kind: ProjectKind,
    policy: BuildPolicy,
) -> anyhow::Result<PathBuf> {
    let metadata = path.metadata().with_context(|| format!("cannot read the {kind} {}", path.display()))?;
    if !metadata.is_dir() {
        return Ok(path.to_owned());
    }
    project_component(path, &Project::open_as(path, kind)?, policy)
}

/// Returns the path of a project's component, which exists.
pub(crate) fn project_component(
    directory: &Path,
    project: &Project,
    policy: BuildPolicy,
) -> anyhow::Result<PathBuf> {
    let component = project.component_path(directory);
    let display_path = component.display();
    if policy == BuildPolicy::Never {
        if !component.exists() {
            bail!("{display_path} not found; run `shardloom build {}`", crate::hints::path(directory));
        }
        return Ok(component);
    }
    if policy == BuildPolicy::Always {
        return build(directory, project);
    }
    let mut status = BuildStatus::check(directory, project)?;
    // The command may read anything, such as environment variables, so only its output shows a change.
    let generates_first = status == BuildStatus::Current && project.gateway.build.is_some();
    if generates_first {
        generate_files(directory, project)?;
        status = BuildStatus::check(directory, project)?;
    }
    match status {
        BuildStatus::Current => return Ok(component),
        _ if policy == BuildPolicy::UnlessCurrent => {}
        BuildStatus::External(None) => return Ok(component),
        // A user who copies a component from another machine may not have the tools to build it.
        BuildStatus::External(Some(newer)) => {
            output::print_stderr(format!(
                "using {display_path} without rebuilding: it was not built here, and {} is newer. If it is out \
                 of date, run `shardloom build {}` and repeat this command",
                newer.display(),
                crate::hints::path(directory)
            ));
            return Ok(component);
        }
        BuildStatus::Missing => output::print_stderr(format!("{display_path} does not exist; building it")),
        BuildStatus::OutOfDate => {
            output::print_stderr(format!("{display_path} is out of date; rebuilding it"))
        }
    }
    if !generates_first {
        generate_files(directory, project)?;
    }
    assemble(directory, project, CurrentCode::read(directory, project))
}

/// Returns whether a project's component is known to be built from its current source.
pub(crate) fn is_current(directory: &Path, project: &Project) -> bool {
    BuildStatus::check(directory, project).is_ok_and(|status| status == BuildStatus::Current)
}

/// Like [`project_component`], for several projects. JavaScript builds use one core each, and run at the same
/// time.
pub(crate) fn project_components(
    projects: &[(PathBuf, Project)],
    policy: BuildPolicy,
) -> anyhow::Result<Vec<PathBuf>> {
    let resolve = |(directory, project): &(PathBuf, Project)| project_component(directory, project, policy);
    if !projects.iter().all(|(_, project)| project.language.is_javascript()) {
        return projects.iter().map(resolve).collect();
    }
    let mut components = Vec::new();
    for group in projects.chunks(CONCURRENT_BUILDS_MAX) {
        std::thread::scope(|scope| {
            let builds = Vec::from_iter(group.iter().map(|project| scope.spawn(|| resolve(project))));
            for build in builds {
                components.push(build.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            anyhow::Ok(())
        })?;
    }
    Ok(components)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::ValueEnum;

    use super::*;

    use crate::project::{Language, PROJECT_FILE};

    #[test]
    fn project_resolves_only_as_its_own_kind() {
        let root = tempfile::tempdir().unwrap();
        let component = root.path().join("a.wasm");
        fs::write(&component, "built elsewhere").unwrap();
        for &kind in ProjectKind::value_variants() {
            let project = Project::new("a", kind, Language::C);
            fs::write(root.path().join(PROJECT_FILE), toml::to_string(&project).unwrap()).unwrap();
            for &wanted in ProjectKind::value_variants() {
                let resolve = |path: &Path| resolve_component(path, wanted, BuildPolicy::IfNeeded);
                assert_eq!(resolve(&component).unwrap(), component);
                if wanted == kind {
                    assert_eq!(resolve(root.path()).unwrap(), component);
                } else {
                    let error = resolve(root.path()).unwrap_err().to_string();
                    assert!(error.contains(&format!("is a {kind} project, not a {wanted}")), "{error}");
                }
            }
        }
    }
}
