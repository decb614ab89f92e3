//! `shardloom build`: compiles a project directory into a component.

mod c;
mod fingerprint;
mod go;
mod javascript;
mod python;
mod rust;
mod tool;
mod venv;

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;
use shardloom_host::{Inspection, inspect};

use crate::global::Global;
use crate::output;
use crate::project::{Language, Project};
use fingerprint::{BuildStatus, PendingBuild};

/// The project subdirectory that holds the WIT files.
const WIT: &str = "wit";

/// Build a project into a WebAssembly component.
///
/// A project is a directory with a `shardloom.toml`, as created by `shardloom new`. After the build, the
/// command shows the component's requirements.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom build
  shardloom build greeter")]
pub struct Build {
    /// Project directory.
    #[arg(default_value = ".")]
    directory: PathBuf,
}

impl Build {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let project = Project::open(&self.directory)?;
        let component = build(&self.directory, &project)?;
        let bytes = std::fs::read(&component).with_context(|| component.display().to_string())?;
        let inspection = inspect(&bytes)?;
        if let Some(rejection) = &inspection.rejection {
            bail!("{} was built, but cannot be deployed: {rejection}", component.display());
        }
        let display_path = component.display().to_string();
        let imports: Vec<&String> = inspection.imports.iter().map(|(name, _)| name).collect();
        let reply = json!({
            "component": display_path,
            "bytes": bytes.len(),
            "world": inspection.world,
            "imports": imports,
        });
        let directory = self.directory.display().to_string();
        global.output().print(&reply, || format_summary(&directory, &display_path, bytes.len(), &inspection))
    }
}

fn format_summary(directory: &str, component: &str, bytes: usize, inspection: &Inspection) -> String {
    let mut text = String::new();
    let world = inspection.world.map_or_else(|| "none".to_owned(), |world| world.to_string());
    let _ = writeln!(text, "{component}: {bytes} bytes, world {world}; imports:");
    for (import, _) in &inspection.imports {
        let _ = writeln!(text, "  {import}");
    }
    let _ = writeln!(text, "Deploy it: shardloom deploy {directory}");
    text
}

/// Builds a project and returns the path of its component. If a tool is missing, the error says how to
/// install it. Compiler errors are printed by the tool itself.
pub(crate) fn build(directory: &Path, project: &Project) -> anyhow::Result<PathBuf> {
    let out = project.component_path(directory);
    let pending = PendingBuild::new(directory, project)?;
    let build_result = match project.language {
        Language::Rust => rust::build(directory, &out),
        Language::Typescript | Language::Javascript => javascript::build(directory, &out),
        Language::Python => python::build(directory, &out),
        // Only `wasi:http` components set `key_from`.
        Language::C if project.deploy.key_from.is_some() => c::build(directory, &out, c::HTTP),
        Language::Go if project.deploy.key_from.is_some() => go::build(directory, &out, go::HTTP),
        Language::Go => go::build(directory, &out, go::SHARD_HANDLER),
        Language::C => c::build(directory, &out, c::SHARD_HANDLER),
    };
    build_result.with_context(|| format!("building {} ({})", project.name, project.language))?;
    pending.finish(&out)?;
    Ok(out)
}

/// Returns the path of a project's component, building it first if it is missing or out of date.
pub(crate) fn build_if_needed(directory: &Path, project: &Project) -> anyhow::Result<PathBuf> {
    let component = project.component_path(directory);
    let display_path = component.display();
    match BuildStatus::check(directory, project)? {
        BuildStatus::Current | BuildStatus::External(None) => return Ok(component),
        // A user who copies a component from another machine may not have the tools to build it.
        BuildStatus::External(Some(newer)) => {
            output::print_stderr(format!(
                "deploying {display_path} without rebuilding: it was not built here, and {} is newer. If it is \
                 out of date, run `shardloom build {}` and deploy again",
                newer.display(),
                directory.display()
            ));
            return Ok(component);
        }
        BuildStatus::Missing => output::print_stderr(format!("{display_path} does not exist; building it")),
        BuildStatus::OutOfDate => {
            output::print_stderr(format!("{display_path} is out of date; rebuilding it"))
        }
    }
    build(directory, project).context("nothing was deployed")
}
