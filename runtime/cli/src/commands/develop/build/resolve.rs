//! Resolves a path that a user gives, either a component file or a project directory, to a built component.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::build;
use super::fingerprint::BuildStatus;
use crate::output;
use crate::project::{Project, ProjectKind};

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
    let mut status = BuildStatus::check(directory, project)?;
    if status == BuildStatus::Current && project.gateway.build.is_some() {
        // The command may read anything, such as environment variables, so only its output shows a change.
        super::assets::generate(directory, project)?;
        status = BuildStatus::check(directory, project)?;
    }
    match status {
        _ if policy == BuildPolicy::Always => {}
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
    build(directory, project)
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
