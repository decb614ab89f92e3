//! `shardloom new`: creates a project that is ready to build, test and deploy.

mod embedded;
mod files;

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
use crate::project::{Language, PROJECT_FILE, Project, check_name};
use embedded::WIT;
use files::{ProjectFile, files};

/// Create a project from a template.
///
/// The project contains a working handler that you can build and deploy.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom new greeter --lang ts
  shardloom new site --lang ts --http
  shardloom new counter --lang rust")]
pub struct New {
    /// Name of the workload and of the new directory.
    name: String,
    /// Programming language.
    #[arg(long, alias = "language", value_name = "LANGUAGE")]
    lang: Language,
    /// Create a `wasi:http` component instead of a shard handler.
    #[arg(long)]
    http: bool,
}

impl New {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        check_name(&self.name)?;
        let directory = PathBuf::from(&self.name);
        if directory.exists() {
            bail!("{} already exists; choose another name. Nothing was written", directory.display());
        }
        let key_from = self.http.then_some(KeyFrom::Path(1));
        // Most applications want object scope. Users who need multi-key transactions can remove the line.
        let state_scope = Some(StateScope::Object);
        let deploy = DeployOptions { key_from, state_scope, ..DeployOptions::default() };
        let project = Project { name: self.name.clone(), language: self.lang, deploy };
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
        });
        global.output().print(&reply, || {
            format!(
                "Created {1} project {0}. Next steps:\n  shardloom build {0}\n  shardloom deploy {0}\nSee \
                 {0}/README.md for details.\n",
                self.name, self.lang
            )
        })
    }
}

fn write(directory: &Path, project: &Project, http: bool) -> anyhow::Result<()> {
    for ProjectFile { path, text } in files(project, http) {
        write_file(&directory.join(path), &text)?;
    }
    let manifest = format!(
        "# Project settings for `shardloom build` and `shardloom deploy`.\n{}",
        toml::to_string(project)?
    );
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
            for http in [false, true] {
                let directory = tempfile::tempdir().unwrap();
                let project = Project { name: "greeter".into(), language, deploy: DeployOptions::default() };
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
            }
        }
    }
}
