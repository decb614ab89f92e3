//! `shardloom build`: compiles a project directory into a component.

pub(crate) mod assets;
mod c;
mod fingerprint;
mod go;
mod javascript;
mod python;
mod resolve;
mod rust;
mod tool;
mod venv;
mod wasi_stubs;
pub(crate) mod wrangler;

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use fingerprint::{BuildOutput, CurrentCode, PendingBuild};
pub(crate) use resolve::{BuildPolicy, is_current, project_component, project_components, resolve_component};
use serde_json::json;
use shardloom_host::{Inspection, SCOPE_SECTION, inspect};
use wasm_encoder::{ComponentSection, CustomSection};

use crate::deploy_options::DeployOptions;
use crate::global::Global;
use crate::project::{Language, Project, ProjectKind, is_wrangler_project};

/// The project subdirectory that holds the WIT files.
const WIT: &str = "wit";

/// Build a project into a WebAssembly component.
///
/// A project is a directory with a `shardloom.toml`, as created by `shardloom new`, or with a Wrangler file.
/// A gateway is built with the directories that it lists in `workloads`. After the build, the command shows
/// the component's requirements.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom build
  shardloom build greeter")]
pub struct Build {
    /// Project directory.
    #[arg(default_value = ".")]
    directory: PathBuf,
    /// Environment to build for. It affects only the build of a Wrangler project, whose default is
    /// `CLOUDFLARE_ENV`.
    #[arg(long, value_name = "NAME")]
    env: Option<String>,
}

impl Build {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let flags = DeployOptions::default();
        let wrangler::PreparedProject { root, environment, .. } =
            wrangler::prepare(&self.directory, self.env.as_deref(), &flags, wrangler::Purpose::Build)?;
        let project = Project::open(&root)?;
        for (directory, project) in project.clone().with_listed(&root, environment.as_deref())? {
            build(&directory, &project)?;
        }
        if is_wrangler_project(&self.directory) {
            wrangler::ensure_one_revision(&root)?;
        }
        let component = project.component_path(&root);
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
        let environment = self.env.map(|name| format!(" --env {name}")).unwrap_or_default();
        let arguments = format!("{}{environment}", self.directory.display());
        global.output().print(&reply, || {
            format_summary(&display_path, bytes.len(), &inspection) + &next_step(project.kind, &arguments)
        })
    }
}

fn format_summary(component: &str, bytes: usize, inspection: &Inspection) -> String {
    let mut text = String::new();
    let world = inspection.world.map_or_else(|| "none".to_owned(), |world| world.to_string());
    let imports = if inspection.imports.is_empty() { "no imports" } else { "imports:" };
    let _ = writeln!(text, "{component}: {bytes} bytes, world {world}; {imports}");
    for (import, _) in &inspection.imports {
        let _ = writeln!(text, "  {import}");
    }
    text
}

fn next_step(kind: ProjectKind, directory: &str) -> String {
    let usage = kind.usage(directory);
    match kind {
        ProjectKind::Workload => format!("Deploy it: {usage}\n"),
        ProjectKind::ShardFunction => {
            format!("Try it: shardloom shard-function try {directory} --keys FILE\nUse it: {usage}\n")
        }
        ProjectKind::PoolFunction => {
            format!("Try it: shardloom pool-function try {directory} --keys FILE\nUse it: {usage}\n")
        }
        ProjectKind::Weigher => {
            format!("Try it: shardloom weigher run --dry-run {directory}\nUse it: {usage}\n")
        }
    }
}

/// Builds a project and returns the path of its component. If a tool is missing, the error says how to
/// install it. Compiler errors are printed by the tool itself.
pub(crate) fn build(directory: &Path, project: &Project) -> anyhow::Result<PathBuf> {
    generate_files(directory, project)?;
    assemble(directory, project, None)
}

fn generate_files(directory: &Path, project: &Project) -> anyhow::Result<()> {
    assets::generate(directory, project).with_context(|| describe_build(project))
}

fn describe_build(project: &Project) -> String {
    format!("building {} ({})", project.name, project.language)
}

/// Writes the component of a project whose files are generated. Compiles it unless `code` is given.
fn assemble(directory: &Path, project: &Project, code: Option<CurrentCode>) -> anyhow::Result<PathBuf> {
    super::sdk::note_if_outdated(directory, project);
    let out = project.component_path(directory);
    let pending = PendingBuild::new(directory, project)?;
    let output = compile_with_sections(directory, project, &out, code);
    pending.finish(&out, &output.with_context(|| describe_build(project))?)?;
    Ok(out)
}

fn compile_with_sections(
    directory: &Path,
    project: &Project,
    out: &Path,
    code: Option<CurrentCode>,
) -> anyhow::Result<BuildOutput> {
    let mut sections = assets::pack(directory, project)?.unwrap_or_default();
    if let Some(scope) = project.deploy.state_scope {
        CustomSection { name: SCOPE_SECTION.into(), data: scope.to_string().into_bytes().into() }
            .append_to_component(&mut sections);
    }
    let sections_bytes = sections.len();
    if sections.is_empty() {
        return Ok(BuildOutput { inputs: compile(directory, project, out)?, sections_bytes });
    }
    // An interrupted build must not leave a component without its files or its scope.
    let partial = directory.join(format!(".{}.wasm", project.name));
    let CurrentCode { inputs, bytes } = match code {
        Some(code) => code,
        None => {
            CurrentCode { inputs: compile(directory, project, &partial)?, bytes: std::fs::read(&partial)? }
        }
    };
    std::fs::write(&partial, [bytes, sections].concat())?;
    std::fs::rename(partial, out)?;
    Ok(BuildOutput { inputs, sections_bytes })
}

/// Returns the input files that the compiler reports. They may be outside the project's directory.
fn compile(directory: &Path, project: &Project, out: &Path) -> anyhow::Result<Vec<PathBuf>> {
    // Only `wasi:http` components set `key_from`.
    let (kind, is_http) = (project.kind, project.deploy.key_from.is_some());
    let result = match project.language {
        Language::Typescript | Language::Javascript => return javascript::build(directory, out, kind),
        Language::Rust => rust::build(directory, out, kind),
        Language::Python => python::build(directory, out, kind),
        Language::Go => go::build(directory, out, kind, is_http),
        Language::C => c::build(directory, out, kind, is_http),
    };
    result.map(|()| Vec::new()).inspect_err(|_| note_line_endings(directory))
}

/// Go and Rust take a file whose lines end in carriage returns for one line, and report some other error.
fn note_line_endings(directory: &Path) {
    for file in crate::source::files(directory) {
        let extension = file.path.extension().and_then(|extension| extension.to_str());
        if matches!(extension, Some("go" | "mod" | "rs"))
            && std::fs::read(&file.path).is_ok_and(|text| text.contains(&b'\r') && !text.contains(&b'\n'))
        {
            let path = file.path.display();
            crate::output::print_stderr(format!("note: {path} has CR line endings; save it with LF or CRLF"));
        }
    }
}
