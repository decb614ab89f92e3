//! Translates a Wrangler project to a gateway project, with a script of the JavaScript SDK.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use shardloom_api::text::decode;

use super::fingerprint::BuildStatus;
use super::javascript;
use crate::commands::develop::new::write_file;
use crate::commands::develop::sdk;
use crate::deploy_options::DeployOptions;
use crate::project::{Language, PROJECT_FILE, Project, ProjectKind};
use crate::sdk_files::{FileSet, contents};

const CONFIG_FILES: [&str; 3] = ["wrangler.toml", "wrangler.json", "wrangler.jsonc"];
const GENERATED_DIRECTORY: &str = ".shardloom/wrangler";

/// Returns whether the Wrangler file defines the project. A `shardloom.toml` without a `language` only adds
/// options to it.
pub(crate) fn is_project(directory: &Path) -> bool {
    let has_language = || {
        let text = decode(&fs::read(directory.join(PROJECT_FILE)).ok()?).ok()?;
        Some(text.parse::<toml::Table>().ok()?.contains_key("language"))
    };
    CONFIG_FILES.iter().any(|name| directory.join(name).exists()) && has_language() != Some(true)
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

/// Returns the directory to build: the generated one for a Wrangler project, and otherwise `directory`.
/// Fails if a `--config` flag conflicts with the Wrangler file.
pub(crate) fn project_directory(directory: &Path, flags: &DeployOptions) -> anyhow::Result<PathBuf> {
    if !is_project(directory) {
        return Ok(directory.to_owned());
    }
    let generated = directory.join(GENERATED_DIRECTORY);
    write_sdk(&generated)?;
    let (root, config) = (directory.canonicalize()?, serde_json::to_string(&flags.config)?);
    javascript::run_script(&generated, "wrangler-project.js", &[root.as_ref(), config.as_ref()])
        .context("cannot translate the Wrangler project")?;
    Ok(generated)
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
