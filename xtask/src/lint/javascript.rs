//! ESLint and the TypeScript compiler. JavaScript sources have their types in JSDoc comments.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use serde_json::json;

use super::{config, diagnostics, enclosing, is_test};
use crate::javascript_guest;

/// The dashboard's types are generated from a built node, so `cargo xtask test` checks them.
const DASHBOARD: &str = "runtime/page/";
/// A template's own `tsconfig.json` finds the SDK only in a new project, so all use this directory's.
const TEMPLATES: &str = "sdk/templates/";

pub(super) fn check(root: &Path, files: &[&str]) -> Result<Vec<String>> {
    javascript_guest::install_packages(&config(""))?;
    let mut eslint = Command::new(config("node_modules/.bin/eslint"));
    eslint.args(["--max-warnings=0", "--config"]).arg(config("eslint.config.js"));
    let mut findings = diagnostics(eslint.args(files).current_dir(root))?;

    let mut projects: BTreeMap<PathBuf, Vec<&str>> = BTreeMap::new();
    for file in files.iter().filter(|file| !is_test(file) && !file.starts_with(DASHBOARD)) {
        if let Some(package) = enclosing(root, file, "package-lock.json") {
            javascript_guest::install_packages(&package)?;
        }
        let project = if file.starts_with(TEMPLATES) {
            root.join(TEMPLATES)
        } else {
            enclosing(root, file, "tsconfig.json").unwrap_or_else(|| config(""))
        };
        projects.entry(project).or_default().push(file);
    }
    for (project, files) in projects {
        findings.extend(check_types(root, &project, &files)?);
    }
    Ok(findings)
}

/// Checks files with the compiler options of the project's `tsconfig.json`.
fn check_types(root: &Path, project: &Path, files: &[&str]) -> Result<Vec<String>> {
    // Checking the declarations of packages is slow, but the compiler cannot skip only those.
    let has_declarations = files.iter().any(|file| file.ends_with(".d.ts"));
    let settings = json!({
        "extends": project.join("tsconfig.json"),
        "compilerOptions": {
            "allowJs": true,
            "checkJs": true,
            "noEmit": true,
            "skipLibCheck": !has_declarations,
            "strict": true,
            "typeRoots": [project.join("node_modules/@types"), config("node_modules/@types")],
        },
        "files": files.iter().map(|file| root.join(file)).collect::<Vec<_>>(),
        "include": [],
    });
    let directory = tempfile::tempdir()?;
    std::fs::write(directory.path().join("tsconfig.json"), settings.to_string())?;
    let mut tsc = Command::new(config("node_modules/typescript-compiler/bin/tsc"));
    tsc.args(["--pretty", "false", "--project"]).arg(directory.path()).current_dir(root);

    // The compiler also reports on imported files, which may be exempt. Indented lines continue an error.
    let mut lines = diagnostics(&mut tsc)?;
    let mut relevant = true;
    lines.retain(|line| {
        if !line.starts_with(' ') {
            let source = line.split_once("): error TS").and_then(|(start, _)| start.rsplit_once('('));
            relevant = source.is_none_or(|(file, _)| files.contains(&file) || file.ends_with(".json"));
        }
        relevant
    });
    Ok(lines)
}
