//! `shardloom new`: creates a project that is ready to build, test and deploy.

mod template;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::workload::StateScope;
use template::{README, Template, placement_files};

use super::sdk::{self, PROGRAM_FILE, RECORD_FILE, SdkRecord};
use crate::deploy_options::DeployOptions;
use crate::global::Global;
use crate::project::{Language, PROJECT_FILE, Project, ProjectKind, check_name};
use crate::sdk_files::{FileSet, Files, contents};

/// The command that runs a workload during development.
const DEV_COMMAND: &str = "shardloom dev --watch";
/// The commands in a template's README that try out the deployed workload start with one of these.
const TRIAL_PREFIXES: [&str; 3] = ["shardloom call ", "shardloom workflow ", "curl "];

/// Create a project from a template.
///
/// The project contains a working workload, shard function, pool function or weigher, its tests, and the SDK.
/// TypeScript and JavaScript projects also contain the client library, `@shardloom/client`.
///
/// Go and C have only the `handler` and `http` templates. Rust lacks `workflow`, and only TypeScript has
/// `app`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom new counter
  shardloom new site --template app
  shardloom new chat --template chat
  shardloom new todos --template sql
  shardloom new orders --lang python --template workflow
  shardloom new api --lang rust --template http
  shardloom new by-tenant --lang python --kind shard-function
  shardloom new by-region --kind pool-function
  shardloom new by-cost --lang go --kind weigher")]
pub struct New {
    /// Name of the project and of its new directory. A workload is deployed under this name.
    name: String,
    /// Programming language.
    #[arg(long, value_name = "LANGUAGE", default_value = "typescript")]
    lang: Language,
    /// Starter application of a workload. Defaults to `counter`, or to `handler` in Go and C.
    #[arg(long)]
    template: Option<Template>,
    /// Kind of component.
    #[arg(long, value_enum, default_value_t)]
    kind: ProjectKind,
    /// Same as `--template http`.
    #[arg(long, conflicts_with = "template")]
    http: bool,
}

impl New {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        check_name(&self.name)?;
        let template = self.template()?;
        let directory = PathBuf::from(&self.name);
        if directory.exists() {
            bail!("{} already exists; choose another name. Nothing was written", directory.display());
        }
        let is_http = template == Some(Template::Http);
        let key_from = is_http.then_some(KeyFrom::Path(1));
        // Most applications want object scope. Users who need multi-key transactions can remove the line.
        let state_scope = template.map(|_| StateScope::Object);
        let deploy = DeployOptions { key_from, state_scope, ..DeployOptions::default() };
        let project = Project { deploy, ..Project::new(&self.name, self.kind, self.lang) };
        let files = files(&project, template)?;
        // Write to a sibling directory and rename it, so that creation is atomic.
        let staging_dir = tempfile::Builder::new()
            .prefix(".shardloom-new-")
            .tempdir_in(".")
            .context("cannot create a project in the current directory")?;
        write(staging_dir.path(), &project, &files)?;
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
            "http": is_http,
            "kind": self.kind,
            "template": template,
        });
        global.output().print(&reply, || next_steps(&project, template, &files))
    }

    /// Returns the template of a workload, or `None` for another kind.
    fn template(&self) -> anyhow::Result<Option<Template>> {
        let requested = self.template.or(self.http.then_some(Template::Http));
        if self.kind != ProjectKind::Workload {
            if requested.is_some() {
                let flag = if self.http { "--http" } else { "--template" };
                bail!("{flag} applies only to a workload, not to a {}", self.kind);
            }
            return Ok(None);
        }
        let template = requested.unwrap_or(Template::default_for(self.lang));
        template.check_exists(self.lang)?;
        Ok(Some(template))
    }
}

/// Returns all files of a new project except the default manifest. Only a workload has a template.
fn files(project: &Project, template: Option<Template>) -> anyhow::Result<Files> {
    let mut files = match template {
        Some(template) => template.files(project.language, &project.name),
        None => placement_files(project.kind, project.language, &project.name),
    };
    let sdk_files = sdk::files(project, template == Some(Template::Http))?;
    files.insert(RECORD_FILE.into(), SdkRecord::of(&sdk_files).encode()?.into());
    files.extend(sdk_files);
    let ignored = format!("*.wasm\n/target\n/dist\n/node_modules\n/.venv\n__pycache__\n{PROGRAM_FILE}\n");
    files.insert(".gitignore".into(), ignored.into());
    Ok(files)
}

fn next_steps(project: &Project, template: Option<Template>, files: &Files) -> String {
    let Project { name, language, kind, .. } = project;
    let steps = match template {
        None => format!(". Next steps:\n  shardloom build {name}\n  {}\n", kind.usage(name)),
        Some(template) => format!(
            " from the {template} template.\n\
             Run it on a local cluster, or deploy it to an existing one with `{}`:\n  \
             {DEV_COMMAND} {name}{}\n\
             {}",
            kind.usage(name),
            dev_flags(files),
            trial_steps(files)
        ),
    };
    format!("Created {language} project {name}{steps}See {name}/README.md for details.\n")
}

fn trial_steps(files: &Files) -> String {
    let manifest = toml::from_str::<Project>(text_of(files, PROJECT_FILE)).ok();
    if manifest.is_some_and(|project| project.is_gateway()) {
        return "Then open the URL that it prints.\n".to_owned();
    }
    let commands = String::from_iter(trial_commands(files).map(|command| format!("  {command}\n")));
    format!("Then, in another terminal:\n{commands}")
}

/// Returns the flags that the README adds to [`DEV_COMMAND`], with a leading space.
fn dev_flags(files: &Files) -> &str {
    let mut flags = readme_commands(files).filter_map(|command| command.strip_prefix(DEV_COMMAND));
    flags.find(|flags| flags.starts_with(" --")).unwrap_or_default()
}

/// Returns the README's commands that try out the workload.
fn trial_commands(files: &Files) -> impl Iterator<Item = &str> {
    readme_commands(files).filter(|command| TRIAL_PREFIXES.iter().any(|prefix| command.starts_with(prefix)))
}

/// Returns the lines of the README's code blocks, without prompts.
fn readme_commands(files: &Files) -> impl Iterator<Item = &str> {
    let readme = text_of(files, README);
    let lines = readme.split("```").skip(1).step_by(2).flat_map(str::lines);
    lines.map(|line| line.strip_prefix("$ ").unwrap_or(line))
}

/// Returns an empty text if the file does not exist.
fn text_of<'a>(files: &'a Files, path: &str) -> &'a str {
    files.get(path).and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
}

fn write(directory: &Path, project: &Project, files: &Files) -> anyhow::Result<()> {
    for (path, bytes) in files {
        write_file(&directory.join(path), bytes)?;
    }
    if files.contains_key(PROJECT_FILE) {
        return Ok(());
    }
    let commands = match project.kind {
        ProjectKind::Workload => "`shardloom build` and `shardloom deploy`",
        ProjectKind::ShardFunction | ProjectKind::PoolFunction | ProjectKind::Weigher => "`shardloom build`",
    };
    let manifest = format!("# Project settings for {commands}.\n{}", toml::to_string(project)?);
    write_file(&directory.join(PROJECT_FILE), manifest.as_bytes())
}

/// Writes the WIT files to `directory`.
pub(crate) fn write_wit_files(directory: &Path) -> anyhow::Result<()> {
    contents(FileSet::Wit).try_for_each(|(path, bytes)| write_file(&directory.join(path), bytes))
}

pub(super) fn write_file(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let context = || path.display().to_string();
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).with_context(context)?;
    }
    fs::write(path, bytes).with_context(context)
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    fn project(kind: ProjectKind, language: Language) -> Project {
        Project::new("greeter", kind, language)
    }

    #[test]
    fn writes_valid_projects() {
        for &language in Language::value_variants() {
            let templates = Template::value_variants().iter().filter(|it| it.exists_for(language));
            let workloads = templates.map(|&template| (ProjectKind::Workload, Some(template)));
            let others = [ProjectKind::ShardFunction, ProjectKind::PoolFunction, ProjectKind::Weigher];
            for (kind, template) in workloads.chain(others.map(|kind| (kind, None))) {
                let (directory, project) = (tempfile::tempdir().unwrap(), project(kind, language));
                let files = files(&project, template).unwrap();
                write(directory.path(), &project, &files).unwrap();
                let opened = Project::open(directory.path()).unwrap();
                assert!(
                    opened == project || (opened.is_gateway() && opened.name == project.name),
                    "{opened:?}"
                );
                let readme = fs::read_to_string(directory.path().join(README)).unwrap();
                assert!(readme.contains("greeter") && !readme.contains("{name}"), "{readme}");
                match template {
                    Some(_) if opened.is_gateway() => {
                        assert!(opened.with_listed(directory.path(), None).unwrap().len() > 1)
                    }
                    Some(_) => assert!(trial_commands(&files).next().is_some(), "no command in {readme}"),
                    None => assert!(!readme.contains('{'), "{readme}"),
                }
                if files.contains_key("package.json") {
                    let manifest = text_of(&files, "package.json");
                    assert!(manifest.contains("file:shardloom-client"), "{manifest}");
                    assert!(!text_of(&files, "shardloom-client/package.json").contains("devDependencies"));
                }
            }
        }
    }

    #[test]
    fn next_steps_come_from_code_blocks() {
        let readme = "curl is optional.\n```sh\nshardloom dev --watch --origin o\nshardloom call a b\n```\n\
                      shardloom call is a command.\n```console\n$ curl a\n1\n```\n";
        let files = Files::from([(README.into(), readme.into())]);
        assert_eq!(trial_commands(&files).collect::<Vec<_>>(), ["shardloom call a b", "curl a"]);
        assert_eq!(dev_flags(&files), " --origin o");
    }
}
