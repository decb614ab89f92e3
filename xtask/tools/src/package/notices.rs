//! Generates the licence notices for the third-party code in the binary.
//!
//! The texts of crates come from their sources. Those of other code are in `xtask/package/notices`, and must
//! be updated manually when the binary embeds something new.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use shardloom_harness::artefacts;
use xtask::wasm_target::output;

use super::binary::Architecture;

/// The directory of the texts that no crate provides.
const DIRECTORY: &str = "xtask/package/notices";
/// The titles and files of the notices that the dependency graph does not reveal.
const OTHER_SOFTWARE: [(&str, &str); 7] = [
    ("Rust standard library", "rust.txt"),
    ("SQLite and its C library", "sqlite.txt"),
    ("JavaScript engine", "../../../sdk/javascript/engine/NOTICE.txt"),
    ("WASI interfaces", "wasi.txt"),
    ("libdivsufsort-lite", "divsufsort.txt"),
    ("GNU C Library and GCC runtime", "glibc.txt"),
    ("CA certificates", "ca-certificates.txt"),
];
/// Lowercase name prefixes of files that contain a licence.
const LICENCE_PREFIXES: [&str; 4] = ["license", "licence", "unlicense", "copying"];
/// Lowercase name prefixes of files that accompany a licence, but do not replace it.
const ATTRIBUTION_PREFIXES: [&str; 3] = ["notice", "copyright", "authors"];

/// The output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Crate>,
    workspace_members: BTreeSet<String>,
    resolve: DependencyGraph,
}

#[derive(Default, Deserialize)]
struct Crate {
    id: String,
    name: String,
    version: String,
    /// An SPDX expression.
    license: Option<String>,
    license_file: Option<PathBuf>,
    authors: Vec<String>,
    repository: Option<String>,
    manifest_path: PathBuf,
    targets: Vec<CrateTarget>,
}

#[derive(Deserialize)]
struct CrateTarget {
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct DependencyGraph {
    nodes: Vec<GraphNode>,
}

#[derive(Deserialize)]
struct GraphNode {
    id: String,
    deps: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    pkg: String,
    dep_kinds: Vec<DependencyKind>,
}

#[derive(Deserialize)]
struct DependencyKind {
    /// `dev`, `build`, or `None` for a normal dependency.
    kind: Option<String>,
}

/// Returns the notices for a binary. They depend only on the commit and the architecture.
pub(super) fn third_party(architecture: Architecture) -> Result<String> {
    let mut notices = stored_text("preamble.txt")? + "\n";
    for (title, file) in OTHER_SOFTWARE {
        writeln!(notices, "\n===== {title} =====\n\n{}", stored_text(file)?)?;
    }
    writeln!(notices, "\n===== Rust crates =====")?;
    // Hundreds of crates share a few texts, so each text is printed once.
    let mut texts = Vec::new();
    for package in Metadata::load(architecture)?.linked_crates()? {
        let title = format!("{} {}", package.name, package.version);
        writeln!(notices, "\n{title}")?;
        if let Some(licence) = &package.license {
            writeln!(notices, "  Licence: {licence}")?;
        }
        if !package.authors.is_empty() {
            writeln!(notices, "  Authors: {}", package.authors.join(", "))?;
        }
        if let Some(repository) = &package.repository {
            writeln!(notices, "  Source: {repository}")?;
        }
        for (label, text) in package.texts().with_context(|| format!("cannot read the licence of {title}"))? {
            let index = texts.iter().position(|known| *known == text).unwrap_or(texts.len());
            if index == texts.len() {
                texts.push(text);
            }
            writeln!(notices, "  {label}: text {}", index + 1)?;
        }
    }
    for (index, text) in texts.iter().enumerate() {
        writeln!(notices, "\n===== Text {} =====\n\n{text}", index + 1)?;
    }
    Ok(notices)
}

/// Returns the toolchain's notices for the standard library and its dependencies, as HTML.
pub(super) fn standard_library() -> Result<String> {
    let sysroot = output(artefacts::command("rustc").args(["--print", "sysroot"]))?;
    read_text(&Path::new(&sysroot).join("share/doc/rust/COPYRIGHT-library.html"))
        .context("this toolchain lacks the notices of its standard library: use one from rustup")
}

impl Metadata {
    fn load(architecture: Architecture) -> Result<Self> {
        let target = format!("{}-unknown-linux-gnu", architecture.machine());
        let args = ["metadata", "--locked", "--format-version=1", "--filter-platform", &target];
        serde_json::from_str(&output(artefacts::cargo().args(args))?).context("cannot parse cargo's metadata")
    }

    /// Returns the binary's third-party dependencies in name order, without build tools and macros.
    ///
    /// The graph has the features of the whole workspace. It can therefore include an optional dependency
    /// that a particular build leaves out, but it omits none.
    fn linked_crates(&self) -> Result<Vec<&Crate>> {
        let packages: BTreeMap<_, _> = self.packages.iter().map(|package| (&package.id, package)).collect();
        let edges: BTreeMap<_, _> = self.resolve.nodes.iter().map(|node| (&node.id, &node.deps)).collect();
        let root = self.workspace_members.iter().find(|id| packages[id].name == "shardloom");
        let mut pending = vec![root.context("the workspace has no package named shardloom")?];
        let mut visited = BTreeSet::new();
        let mut crates = Vec::new();
        while let Some(id) = pending.pop() {
            if packages[id].is_macro() || !visited.insert(id) {
                continue;
            }
            if !self.workspace_members.contains(id) {
                crates.push(packages[id]);
            }
            for dependency in edges[id] {
                if dependency.dep_kinds.iter().any(|usage| usage.kind.is_none()) {
                    pending.push(&dependency.pkg);
                }
            }
        }
        crates.sort_by_key(|package| (&package.name, &package.version));
        Ok(crates)
    }
}

impl Crate {
    fn is_macro(&self) -> bool {
        self.targets.iter().flat_map(|target| &target.kind).any(|kind| kind == "proc-macro")
    }

    /// Returns the crate's licence and attribution texts by label. If it ships no licence file, they include
    /// the standard text of the licence that it declares.
    fn texts(&self) -> Result<BTreeMap<String, String>> {
        let root = self.manifest_path.parent().context("the manifest has no directory")?;
        let mut files = notice_files(root)?;
        // A licence in a subdirectory covers only the code that is bundled there.
        let has_licence = self.license_file.is_some()
            || files.iter().any(|file| file.parent() == Some(root) && has_prefix(file, &LICENCE_PREFIXES));
        files.extend(self.license_file.iter().map(|file| root.join(file)));
        let mut texts = BTreeMap::new();
        for file in files {
            texts.insert(file.strip_prefix(root)?.display().to_string(), read_text(&file)?);
        }
        if !has_licence {
            let Some(expression) = &self.license else {
                bail!("the crate neither ships nor declares a licence");
            };
            // Older crates write `/` for `OR`.
            let words = expression.split([' ', '/', '(', ')']);
            for name in words.filter(|word| !["", "OR", "AND", "WITH"].contains(word)) {
                let text = stored_text(&format!("standard/{name}.txt")).with_context(|| {
                    format!("the crate ships no licence file: add {DIRECTORY}/standard/{name}.txt")
                })?;
                texts.insert(format!("Standard {name} (the crate ships no licence file)"), text);
            }
        }
        Ok(texts)
    }
}

/// Returns the licence and attribution files at any depth, which includes those of bundled C libraries.
fn notice_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        // Wasmtime's garbage collector is in `copying.rs`.
        let is_source = path.extension().is_some_and(|extension| extension == "rs");
        if path.is_dir() {
            files.extend(notice_files(&path)?);
        } else if !is_source
            && (has_prefix(&path, &LICENCE_PREFIXES) || has_prefix(&path, &ATTRIBUTION_PREFIXES))
        {
            files.push(path);
        }
    }
    Ok(files)
}

fn has_prefix(file: &Path, prefixes: &[&str]) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

fn stored_text(name: &str) -> Result<String> {
    read_text(&artefacts::workspace().join(DIRECTORY).join(name))
}

/// Reads a text and normalises its line endings, so that copies of it compare equal.
fn read_text(path: &Path) -> Result<String> {
    let bytes = fs::read(path).with_context(|| path.display().to_string())?;
    Ok(String::from_utf8_lossy(&bytes).replace("\r\n", "\n").trim_matches('\n').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn covers_linked_crates() {
        let notices = third_party(Architecture::native().unwrap()).unwrap();
        let list = notices.split("===== Rust crates").nth(1).unwrap().split("===== Text").next().unwrap();
        let entry = |name: &str| list.split("\n\n").find(|entry| entry.starts_with(&format!("{name} ")));
        for (name, label) in [
            ("wasmtime", "LICENSE"),
            ("object_store", "NOTICE.txt"),
            ("zstd-sys", "zstd/LICENSE"),
            ("chitchat", "Standard MIT (the crate ships no licence file)"),
        ] {
            assert!(entry(name).expect(name).contains(&format!("  {label}: text ")), "{name} lacks {label}");
        }
        // Our own crate, a macro, a build dependency and a test dependency.
        for name in ["shardloom-host", "serde_derive", "cc", "proptest"] {
            assert_eq!(entry(name), None);
        }
        assert!(!list.contains("copying.rs"));
        assert!(notices.contains("Meta Platforms"), "zstd's copyright notice is missing");
        assert!(!notices.contains("registry/src"), "the notices contain a local path");
    }

    #[test]
    fn rejects_crate_without_licence_text() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("NOTICE"), "An attribution").unwrap();
        let mut package = Crate { manifest_path: directory.path().join("Cargo.toml"), ..Crate::default() };
        assert!(package.texts().is_err());
        package.license = Some("MIT AND Unknown-1.0".to_owned());
        assert!(package.texts().unwrap_err().to_string().contains("standard/Unknown-1.0.txt"));
        fs::write(directory.path().join("LICENSE"), "The terms\r\n").unwrap();
        assert_eq!(package.texts().unwrap()["LICENSE"], "The terms");
    }
}
