//! Translates a Wrangler project to a gateway project, with a script of the JavaScript SDK.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use serde::Deserialize;

use super::fingerprint::BuildStatus;
use super::javascript;
use crate::commands::develop::new::write_file;
use crate::commands::develop::sdk;
use crate::deploy_options::DeployOptions;
use crate::project::{Language, PROJECT_FILE, Project, ProjectKind, is_wrangler_project};
use crate::sdk_files::{FileSet, contents};
use crate::source::SourceFile;

const GENERATED_DIRECTORY: &str = ".shardloom/wrangler";

/// The reason for translating a project.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Build,
    /// Skips the command in the field `build`.
    DeployBuilt,
    /// Also reads the local secrets.
    Develop,
}

/// A project that is ready to build.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PreparedProject {
    #[serde(skip)]
    pub(crate) root: PathBuf,
    /// The environment to deploy to. A Wrangler project can also select it in its files.
    pub(crate) environment: Option<String>,
    /// Whether the project has a build command of its own, which may write to its directory.
    pub(crate) has_custom_build: bool,
    pub(crate) secrets: BTreeMap<String, String>,
}

/// Returns the flags of a deploy that apply to the objects as well as to the Worker.
pub(crate) fn object_flags(flags: &DeployOptions) -> anyhow::Result<DeployOptions> {
    // The translation divides these between the workloads, or derives other options from them.
    let translated = [
        ("--allow-missing-imports", "allow_missing_imports", flags.allow_missing_imports),
        ("--grant", "grants", !flags.grants.is_empty()),
        ("--history", "history", flags.history.is_some()),
        ("--key-limit", "key_limits", flags.key_limits.is_some()),
        ("--limit", "limits", !flags.limits.is_empty()),
        ("--stream", "stream", flags.stream),
    ];
    for (flag, field, is_set) in translated {
        ensure!(
            !is_set,
            "a Wrangler project does not accept {flag}: set `{field}` under [deploy] in {PROJECT_FILE}"
        );
    }
    let DeployOptions { config, timeout, .. } = flags.clone();
    Ok(DeployOptions { config, timeout, ..DeployOptions::default() })
}

/// Returns the project to build: the generated one for a Wrangler project, and otherwise `directory`.
/// Fails if a `--config` flag conflicts with the Wrangler file.
pub(crate) fn prepare(
    directory: &Path,
    environment: Option<&str>,
    flags: &DeployOptions,
    purpose: Purpose,
) -> anyhow::Result<PreparedProject> {
    if !is_wrangler_project(directory) {
        let environment = environment.map(str::to_owned);
        return Ok(PreparedProject { root: directory.to_owned(), environment, ..PreparedProject::default() });
    }
    let generated = directory.join(GENERATED_DIRECTORY);
    write_sdk(&generated)?;
    let report = tempfile::NamedTempFile::new()?;
    let mut script = javascript::script(&generated, "wrangler-project.js")?;
    script.arg(directory.canonicalize()?).arg(serde_json::to_string(&flags.config)?);
    script.arg("--report").arg(report.path());
    script.args(match purpose {
        Purpose::Build => None,
        Purpose::DeployBuilt => Some("--no-build"),
        Purpose::Develop => Some("--dev"),
    });
    script.envs(environment.map(|name| ("CLOUDFLARE_ENV", name)));
    let status = script.status().context("cannot start Node.js")?;
    ensure!(status.success(), "cannot translate the Wrangler project: see the error above");
    Ok(PreparedProject { root: generated, ..serde_json::from_slice(&fs::read(report)?)? })
}

/// Returns the hidden files from which Wrangler reads variables.
pub(crate) fn variable_files(directory: &Path) -> Vec<SourceFile> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().filter(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.starts_with(".dev.vars") || name.starts_with(".env")
    });
    let files = entries
        .filter_map(|entry| Some(SourceFile { path: entry.path(), metadata: entry.path().metadata().ok()? }));
    files.filter(|file| file.metadata.is_file()).collect()
}

/// Fails unless the Worker and its objects are built from the current source. Both components and their
/// deploy options derive from the same files.
pub(crate) fn ensure_one_revision(generated: &Path) -> anyhow::Result<()> {
    let listed = Project::open(generated)?.gateway.workloads.into_iter().map(|path| generated.join(path));
    for directory in listed.chain([generated.to_owned()]) {
        let problem = match BuildStatus::check(&directory, &Project::open(&directory)?)? {
            BuildStatus::Current | BuildStatus::External(_) => continue,
            BuildStatus::Missing => "the project has not been built",
            BuildStatus::OutOfDate => "a source file changed since the build started, or the build failed",
        };
        bail!("{problem}; run `shardloom build` in the directory of the Wrangler file");
    }
    Ok(())
}

/// Brings the generated project's SDK up to date with this binary.
fn write_sdk(generated: &Path) -> anyhow::Result<()> {
    let project = Project::new("wrangler-project", ProjectKind::Workload, Language::Javascript);
    let mut files = sdk::files(&project, false)?;
    let package = contents(FileSet::Templates).find(|(path, _)| *path == "javascript/package.json.in");
    let package = package.map(|(_, bytes)| String::from_utf8_lossy(bytes).replace("{name}", &project.name));
    files.extend(package.map(|text| ("package.json".to_owned(), text.into())));
    files.insert(".gitignore".into(), "*\n".into());
    for (name, bytes) in files {
        let path = generated.join(name);
        if fs::read(&path).is_ok_and(|current| current == bytes) {
            continue;
        }
        let packages = generated.join("node_modules");
        if path.ends_with("package.json") && packages.exists() {
            fs::remove_dir_all(&packages).with_context(|| packages.display().to_string())?;
        }
        write_file(&path, &bytes)?;
    }
    Ok(())
}
