//! `shardloom new`: creates a project that is ready to build, test and deploy.

mod embedded;
mod files;
mod placement;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::workload::StateScope;

use crate::deploy_options::DeployOptions;
use crate::global::Global;
use crate::project::{Language, PROJECT_FILE, Project, ProjectKind, check_name};
use embedded::WIT;
use files::{ProjectFile, files};

/// Create a project from a template.
///
/// The project contains a working handler, shard function or weigher that you can build and use.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom new greeter --lang ts
  shardloom new site --lang ts --http
  shardloom new counter --lang rust
  shardloom new by-tenant --lang python --kind shard-function
  shardloom new by-cost --lang go --kind weigher")]
pub struct New {
    /// Name of the project and of its new directory. A workload is deployed under this name.
    name: String,
    /// Programming language.
    #[arg(long, alias = "language", value_name = "LANGUAGE")]
    lang: Language,
    /// Kind of component.
    #[arg(long, value_enum, default_value_t)]
    kind: ProjectKind,
    /// Create a `wasi:http` component instead of a shard handler.
    #[arg(long)]
    http: bool,
}

impl New {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        check_name(&self.name)?;
        let is_workload = self.kind == ProjectKind::Workload;
        if self.http && !is_workload {
            bail!("--http applies only to a workload, not to a {}", self.kind);
        }
        let directory = PathBuf::from(&self.name);
        if directory.exists() {
            bail!("{} already exists; choose another name. Nothing was written", directory.display());
        }
        let key_from = self.http.then_some(KeyFrom::Path(1));
        // Most applications want object scope. Users who need multi-key transactions can remove the line.
        let state_scope = is_workload.then_some(StateScope::Object);
        let deploy = DeployOptions { key_from, state_scope, ..DeployOptions::default() };
        let project = Project { name: self.name.clone(), kind: self.kind, language: self.lang, deploy };
        // Write to a sibling directory and rename it, so that creation is atomic.
        let staging_dir = tempfile::Builder::new()
            .prefix(".shardloom-new-")
            .tempdir_in(".")
            .context("cannot create a project in the current directory")?;
        write(staging_dir.path(), &project, self.http)?;
        fs::set_permissions(staging_dir.path(), fs::Permissions::from_mode(0o755))
            .context("cannot set the permissions of the project directory")?;
        fs::rename(staging_dir.path(), &directory).with_context(|| directory.display().to_string())?;
        // For scripts, TypeScript is reported under the name of its SDK.
        let typescript = self.lang == Language::Typescript;
        let language = if typescript { Language::Javascript } else { self.lang };
        let reply = json!({
            "directory": self.name,
            "language": language,
            "typescript": typescript,
            "http": self.http,
            "kind": self.kind,
        });
        global.output().print(&reply, || {
            format!(
                "Created {1} project {0}. Next steps:\n  shardloom build {0}\n  {2}\nSee {0}/README.md for \
                 details.\n",
                self.name,
                self.lang,
                self.kind.usage(&self.name)
            )
        })
    }
}

fn write(directory: &Path, project: &Project, http: bool) -> anyhow::Result<()> {
    for ProjectFile { path, text } in files(project, http) {
        write_file(&directory.join(path), &text)?;
    }
    let commands = match project.kind {
        ProjectKind::Workload => "`shardloom build` and `shardloom deploy`",
        ProjectKind::ShardFunction | ProjectKind::Weigher => "`shardloom build`",
    };
    let manifest = format!("# Project settings for {commands}.\n{}", toml::to_string(project)?);
    write_file(&directory.join(PROJECT_FILE), &manifest)
}

/// Writes the WIT files to `directory`.
pub(crate) fn write_wit_files(directory: &Path) -> anyhow::Result<()> {
    WIT.iter().try_for_each(|(path, text)| write_file(&directory.join(path), text))
}

fn write_file(path: &Path, text: &str) -> anyhow::Result<()> {
    let context = || path.display().to_string();
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).with_context(context)?;
    }
    fs::write(path, text).with_context(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_valid_project_without_duplicates() {
        for &language in <Language as clap::ValueEnum>::value_variants() {
            let kinds = <ProjectKind as clap::ValueEnum>::value_variants();
            for (kind, http) in kinds.iter().map(|&kind| (kind, false)).chain([(ProjectKind::Workload, true)])
            {
                let directory = tempfile::tempdir().unwrap();
                let project =
                    Project { name: "greeter".into(), kind, language, deploy: DeployOptions::default() };
                write(directory.path(), &project, http).unwrap();
                assert_eq!(Project::open(directory.path()).unwrap(), project);
                let mut paths: Vec<String> =
                    files(&project, http).into_iter().map(|file| file.path).collect();
                let count = paths.len();
                paths.sort();
                paths.dedup();
                assert_eq!(paths.len(), count, "{language}");
                let readme = fs::read_to_string(directory.path().join("README.md")).unwrap();
                assert!(readme.contains("greeter") && !readme.contains("{name}"), "{readme}");
                assert!(kind == ProjectKind::Workload || !readme.contains('{'), "{readme}");
            }
        }
    }
}
