//! The files of a project's copy of the SDK, including the WIT files.
//!
//! All of them are embedded in the binary, so the SDK always matches the cluster's version and nothing has to
//! be downloaded.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::project::{Language, Project, ProjectKind};
use crate::sdk_files::{FileSet, Files, contents};

/// The directory of the SDK, for languages in which it is a separate package.
pub(crate) const SDK: &str = "shardloom-guest/";

/// The directory of the JavaScript client.
pub(super) const CLIENT: &str = "shardloom-client/";

/// The SDK file that holds the path of this binary, so that tests can start it as their host even if it is
/// not on `PATH`.
pub(crate) const PROGRAM_FILE: &str = ".shardloom-program";

/// Returns the files. `is_plain_wasi` selects a Rust project that uses generated bindings instead of the SDK.
pub(crate) fn files(project: &Project, is_plain_wasi: bool) -> anyhow::Result<Files> {
    let mut files = Files::new();
    let is_workload = project.kind == ProjectKind::Workload;
    match project.language {
        Language::Rust if !is_workload || is_plain_wasi => add(&mut files, "wit/", FileSet::Wit),
        Language::Rust => {
            add(&mut files, SDK, FileSet::Rust);
            add_program_path(&mut files, SDK);
            add(&mut files, &format!("{SDK}wit/"), FileSet::Wit);
        }
        Language::Typescript | Language::Javascript => {
            add(&mut files, SDK, FileSet::Javascript);
            add_program_path(&mut files, SDK);
            add_client(&mut files)?;
            add(&mut files, "wit/", FileSet::Wit);
        }
        Language::Python if !is_workload => {
            add(&mut files, "", FileSet::PythonPlacement);
            if project.kind != ProjectKind::Weigher {
                files.remove("shardloom_weigher.py");
            }
            add(&mut files, "wit/", FileSet::Wit);
        }
        Language::Python => {
            add(&mut files, "", FileSet::Python);
            add_program_path(&mut files, "");
            add(&mut files, "wit/", FileSet::Wit);
        }
        Language::C => {
            let headers = match project.kind {
                ProjectKind::Workload => FileSet::C,
                ProjectKind::ShardFunction => FileSet::CShardFunction,
                ProjectKind::PoolFunction => FileSet::CPoolFunction,
                ProjectKind::Weigher => FileSet::CWeigher,
            };
            add(&mut files, "", headers);
            add(&mut files, "wit/", FileSet::Wit);
        }
        Language::Go => {
            add(&mut files, SDK, FileSet::Go);
            add_program_path(&mut files, SDK);
        }
    }
    Ok(files)
}

/// Adds files verbatim. `prefix` is empty or ends with a slash.
fn add(files: &mut Files, prefix: &str, set: FileSet) {
    files.extend(contents(set).map(|(path, bytes)| (format!("{prefix}{path}"), bytes.to_vec())));
}

fn add_program_path(files: &mut Files, prefix: &str) {
    if let Ok(program) = std::env::current_exe() {
        files.insert(format!("{prefix}{PROGRAM_FILE}"), format!("{}\n", program.display()).into());
    }
}

/// Adds the JavaScript client without the dependencies of its tests, which npm would install.
fn add_client(files: &mut Files) -> anyhow::Result<()> {
    add(files, CLIENT, FileSet::JavascriptClient);
    if let Some(manifest) = files.get_mut(&format!("{CLIENT}package.json")) {
        // Raw values keep the order of the conditions in `exports`, which is significant.
        let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_slice(manifest)?;
        fields.retain(|name, _| name != "devDependencies" && name != "scripts");
        *manifest = (serde_json::to_string_pretty(&fields)? + "\n").into();
    }
    Ok(())
}
