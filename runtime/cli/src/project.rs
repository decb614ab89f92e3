//! A project directory with a component's source, as created by `new` and built by `build`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use shardloom_api::text::{confusable_hint, decode};
use shardloom_host::site::rules::Routing;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::key_from::KeyFrom;

use crate::deploy_options::{DeployOptions, is_unset};
use crate::environment_options::EnvironmentOptions;
use crate::listed_projects::Listing;
use crate::workload_names::WorkloadNames;

/// Name of the project's manifest file.
pub(crate) const PROJECT_FILE: &str = "shardloom.toml";
const WRANGLER_FILES: [&str; 4] =
    ["wrangler.toml", "wrangler.json", "wrangler.jsonc", "cloudflare.config.ts"];

/// Contents of the project's manifest file.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Project {
    /// Name of the workload and of its component.
    pub(crate) name: String,
    #[serde(default, skip_serializing_if = "is_unset")]
    pub(crate) kind: ProjectKind,
    pub(crate) language: Language,
    /// Default deploy options.
    #[serde(default, skip_serializing_if = "is_unset")]
    pub(crate) deploy: DeployOptions,
    #[serde(default, skip_serializing_if = "is_unset")]
    pub(crate) gateway: GatewayOptions,
    /// The deploy options of listed classes that have no manifest, by the name of their directory.
    #[serde(default, skip_serializing_if = "is_unset")]
    pub(crate) workloads: BTreeMap<String, DeployOptions>,
    #[serde(default, rename = "env", skip_serializing_if = "is_unset")]
    pub(crate) environments: BTreeMap<String, EnvironmentOptions>,
    /// The application and environment that [`Project::with_listed`] has resolved this project for.
    #[serde(skip)]
    pub(crate) names: WorkloadNames,
    /// The grants in `deploy` that a class has by default. A deploy omits those that its component cannot
    /// use.
    #[serde(skip)]
    pub(crate) sibling_grants: Vec<Grant>,
}

/// The `[gateway]` table. Paths are relative to `shardloom.toml`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct GatewayOptions {
    /// The directory of the files to serve.
    pub(crate) assets: Option<PathBuf>,
    /// A shell command that generates `assets`.
    pub(crate) build: Option<String>,
    /// The file in `assets` for navigations that the handler answers with 404.
    pub(crate) fallback: Option<String>,
    /// Replaces the order of files and handler with that of a Wrangler project.
    pub(crate) routing: Option<Routing>,
    /// The directories of the projects that the gateway calls.
    pub(crate) workloads: Vec<PathBuf>,
}

/// The role of a project's component.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ProjectKind {
    /// A workload, which handles calls.
    #[default]
    Workload,
    /// A shard function, which maps a workload's keys to shards.
    ShardFunction,
    /// A pool function, which chooses the pool of each of a workload's keys.
    PoolFunction,
    /// A weigher, which assigns weights to shards for rebalancing.
    Weigher,
}

impl ProjectKind {
    /// Returns the WIT world of a kind that has no imports. A workload's world depends on its source.
    pub(crate) fn placement_world(self) -> Option<&'static str> {
        match self {
            ProjectKind::Workload => None,
            ProjectKind::ShardFunction => Some("shard-function"),
            ProjectKind::PoolFunction => Some("pool-function"),
            ProjectKind::Weigher => Some("shard-weigher-v2"),
        }
    }

    /// Returns the command that puts the project in `directory` to use.
    pub(crate) fn usage(self, directory: impl fmt::Display) -> String {
        match self {
            ProjectKind::Workload => format!("shardloom deploy {directory}"),
            ProjectKind::ShardFunction => format!("shardloom deploy WORKLOAD --shard-function {directory}"),
            ProjectKind::PoolFunction => format!("shardloom deploy WORKLOAD --pool-function {directory}"),
            ProjectKind::Weigher => format!("shardloom weigher set {directory}"),
        }
    }
}

impl fmt::Display for ProjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ProjectKind::Workload => "workload",
            ProjectKind::ShardFunction => "shard function",
            ProjectKind::PoolFunction => "pool function",
            ProjectKind::Weigher => "weigher",
        })
    }
}

/// A language that `shardloom build` supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Language {
    /// Rust, built with Cargo.
    Rust,
    /// TypeScript, built with npm.
    #[value(alias = "ts")]
    #[serde(alias = "ts")]
    Typescript,
    /// JavaScript, built with npm; can be mixed with TypeScript.
    #[value(alias = "js")]
    #[serde(alias = "js")]
    Javascript,
    /// Python, built with componentize-py.
    Python,
    /// C, built with Zig.
    C,
    /// Go, built with the Go compiler.
    Go,
}

impl Project {
    /// Returns a project with default options.
    pub(crate) fn new(name: &str, kind: ProjectKind, language: Language) -> Project {
        Project {
            name: name.to_owned(),
            kind,
            language,
            deploy: DeployOptions::default(),
            gateway: GatewayOptions::default(),
            workloads: BTreeMap::new(),
            environments: BTreeMap::new(),
            names: WorkloadNames::default(),
            sibling_grants: Vec::new(),
        }
    }

    /// Reads and validates the manifest of the project in `directory`. For a class without a manifest,
    /// returns the project that its application defines.
    pub(crate) fn open(directory: &Path) -> anyhow::Result<Project> {
        let path = directory.join(PROJECT_FILE);
        if !path.exists()
            && let Ok(absolute) = directory.canonicalize()
            && let Some(root) = absolute.ancestors().find(|parent| has_manifest(parent))
        {
            let missing =
                || format!("{} not found; the enclosing project is {}", path.display(), root.display());
            return Listing::find(directory).with_context(missing)?.with_context(missing)?.resolve(None);
        }
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => bail!(
                "{} not found. Pass the directory of a project or of a Wrangler file, run `shardloom new` to \
                 create a project, or create this file with:\nname = \"NAME\"\nlanguage = \"rust\"",
                path.display()
            ),
            Err(error) => return Err(error).context(path.display().to_string()),
        };
        let text = decode(&text).with_context(|| path.display().to_string())?;
        let project: Project =
            toml::from_str(&text).with_context(|| format!("{}{}", path.display(), confusable_hint(&text)))?;
        check_name(&project.name).with_context(|| path.display().to_string())?;
        project.check_gateway_options().with_context(|| path.display().to_string())?;
        if project.kind != ProjectKind::Workload && !is_unset(&project.deploy) {
            bail!("{}: remove [deploy], which does not apply to a {}", path.display(), project.kind);
        }
        if project.kind != ProjectKind::Workload && !project.environments.is_empty() {
            bail!("{}: remove [env], which does not apply to a {}", path.display(), project.kind);
        }
        for (name, options) in &project.environments {
            options.check(name).with_context(|| path.display().to_string())?;
        }
        for options in project.workloads.values().chain([&project.deploy]) {
            for (key, function) in
                [("shard_function", &options.shard_function), ("pool_function", &options.pool_function)]
            {
                if function.as_ref().is_some_and(|function| function.as_os_str().is_empty()) {
                    bail!("{}: {key} is empty; name a .wasm file or a project directory", path.display());
                }
            }
        }
        Ok(project)
    }

    pub(crate) fn is_gateway(&self) -> bool {
        self.deploy.key_from == Some(KeyFrom::None)
    }

    fn check_gateway_options(&self) -> anyhow::Result<()> {
        let GatewayOptions { assets, build, fallback, routing, .. } = &self.gateway;
        ensure!(
            self.is_gateway() || self.gateway == GatewayOptions::default(),
            "[gateway] requires `key_from = \"none\"` in [deploy]"
        );
        ensure!(
            assets.is_some() || (build.is_none() && fallback.is_none() && routing.is_none()),
            "`build`, `fallback` and `routing` in [gateway] require `assets`"
        );
        Ok(())
    }

    /// Like [`Project::open`], but fails if the project is of another kind.
    pub(crate) fn open_as(directory: &Path, kind: ProjectKind) -> anyhow::Result<Project> {
        let project = Project::open(directory)?;
        if project.kind != kind {
            bail!(
                "{0} is a {1} project, not a {kind}; use it with `{2}`, or correct `kind` in {3}",
                directory.display(),
                project.kind,
                project.kind.usage(directory.display()),
                directory.join(PROJECT_FILE).display()
            );
        }
        Ok(project)
    }

    /// Returns `shard_function` as a command-line argument. A path in the file is relative to the file.
    pub(crate) fn shard_function_path(&self, directory: &Path) -> Option<PathBuf> {
        let path = self.deploy.shard_function.as_ref()?;
        Some(if is_built_in(path) { path.clone() } else { directory.join(path) })
    }

    pub(crate) fn pool_function_path(&self, directory: &Path) -> Option<PathBuf> {
        Some(directory.join(self.deploy.pool_function.as_ref()?))
    }

    /// Returns the path of the built component.
    pub(crate) fn component_path(&self, directory: &Path) -> PathBuf {
        directory.join(format!("{}.wasm", self.name))
    }
}

pub(crate) fn has_manifest(directory: &Path) -> bool {
    directory.join(PROJECT_FILE).exists()
}

/// Returns whether the Wrangler file defines the project. A `shardloom.toml` without a `language` only adds
/// options to it.
pub(crate) fn is_wrangler_project(directory: &Path) -> bool {
    let has_language = || {
        let text = decode(&std::fs::read(directory.join(PROJECT_FILE)).ok()?).ok()?;
        Some(text.parse::<toml::Table>().ok()?.contains_key("language"))
    };
    WRANGLER_FILES.iter().any(|name| directory.join(name).exists()) && has_language() != Some(true)
}

/// Returns whether a shard function argument names the built-in one. A file of that name is `./built-in`.
pub(crate) fn is_built_in(path: &Path) -> bool {
    path.as_os_str() == "built-in"
}

/// Checks that `name` is valid as a workload, package and file name.
pub(crate) fn check_name(name: &str) -> anyhow::Result<()> {
    const NAME_BYTES_MAX: usize = 64;
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if name.len() > NAME_BYTES_MAX
        || !name.starts_with(|c: char| c.is_ascii_lowercase())
        || !name.chars().all(is_allowed)
    {
        bail!(
            "invalid project name {name:?}: use at most {NAME_BYTES_MAX} lowercase letters, digits and \
             hyphens, starting with a letter"
        );
    }
    Ok(())
}

impl Language {
    pub(crate) fn is_javascript(self) -> bool {
        matches!(self, Language::Typescript | Language::Javascript)
    }
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Language::Rust => "Rust",
            Language::Typescript => "TypeScript",
            Language::Javascript => "JavaScript",
            Language::Python => "Python",
            Language::C => "C",
            Language::Go => "Go",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_validates_manifest() {
        let directory = tempfile::tempdir().unwrap();
        let open_error = || format!("{:#}", Project::open(directory.path()).unwrap_err());
        assert!(open_error().contains("shardloom new"));
        let write = |text: &str| std::fs::write(directory.path().join(PROJECT_FILE), text).unwrap();
        write("name = \"a b\"\nlanguage = \"rust\"");
        assert!(open_error().contains("invalid project name"));
        write("name = \"a\"\nlanguage = \"cobol\"");
        assert!(open_error().contains("cobol"));
        write("name = \"a-1\"\nlanguage = \"python\"");
        let project = Project::open(directory.path()).unwrap();
        let deploy = DeployOptions::default();
        let kind = ProjectKind::Workload;
        assert_eq!(project, Project { deploy, ..Project::new("a-1", kind, Language::Python) });
        assert_eq!(project.component_path(Path::new("x")), Path::new("x/a-1.wasm"));
        for word in ["ts", "typescript"] {
            write(&format!("name = \"a\"\nlanguage = \"{word}\""));
            assert_eq!(Project::open(directory.path()).unwrap().language, Language::Typescript);
        }
        write("name = \"a\"\nlanguage = \"c\"\n[deploy]\nkey_from = \"body\"");
        assert!(open_error().contains("is not a valid key source"));
        write("name = \"a\"\nlanguage = \"c\"\nkind = \"weigher\"\n[deploy]\nreuse = true");
        assert!(open_error().contains("does not apply to a weigher"));
        write("name = \"a\"\nlanguage = \"c\"\n[deploy]\nshard_function = \"\"");
        assert!(open_error().contains("shard_function is empty"));
    }
}
