//! The SDK languages, and how to build the guest of each style in them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::classes;
use super::style::WorkloadStyle;
use crate::guest_build::BuildStatus;
use crate::wasm_target::{Toolchain, repository};
use crate::{c_guest, go_guest, guests, javascript_guest, python_guest};

/// A language with an SDK. Every SDK must have a guest in each style.
pub(super) struct Language {
    pub(super) name: &'static str,
    /// The path of a guest's sources, relative to `sdk/`.
    sources: fn(WorkloadStyle) -> &'static str,
    build: fn(WorkloadStyle, &Toolchain, &Path) -> Result<GuestBuild>,
}

/// A language whose SDK has classes.
pub(super) struct ClassLanguage {
    pub(super) name: &'static str,
    /// The path of the class's sources, relative to `sdk/`.
    source: &'static str,
    /// Builds the sources into a component.
    build: fn(&Toolchain, &Path, &Path) -> Result<BuildStatus>,
}

/// The result of building a conformance guest.
pub(super) enum GuestBuild {
    Component(PathBuf),
    /// The language's tools are not installed. The text names them and says how to install them.
    Missing(String),
}

pub(super) const LANGUAGES: [Language; 5] = [
    Language { name: "rust", sources: rust_source, build: rust },
    Language { name: "c", sources: c_source, build: c },
    Language { name: "javascript", sources: javascript_source, build: javascript },
    Language { name: "python", sources: python_source, build: python },
    Language { name: "go", sources: go_source, build: go },
];

pub(super) const CLASS_LANGUAGES: [ClassLanguage; 3] = [
    ClassLanguage {
        name: "rust",
        source: "rust/conformance-class",
        build: |toolchain, source, _| {
            guests::build_workspace(toolchain, source, &[&classes::workload("rust")])
                .map(|_| BuildStatus::Component)
        },
    },
    ClassLanguage {
        name: "javascript",
        source: "javascript/conformance/class.ts",
        build: |_, source, component| javascript_guest::build(source, component),
    },
    ClassLanguage {
        name: "python",
        source: "python/conformance/conformance_class.py",
        build: |_, source, component| python_guest::build(source, component),
    },
];

/// The languages whose guests are single files, with their file extensions.
const SINGLE_FILE_GUESTS: [(&str, &str); 3] = [("c", ".c"), ("javascript", ".ts"), ("python", ".py")];

/// The modules that the guests of a language import. They are not guests themselves.
const SHARED_MODULES: [&str; 2] = ["javascript/conformance/sql.ts", "python/conformance/conformance_sql.py"];

impl Language {
    /// Builds the guest of a style.
    pub(super) fn build(&self, style: WorkloadStyle, toolchain: &Toolchain) -> Result<GuestBuild> {
        let source = repository().join("sdk").join((self.sources)(style));
        (self.build)(style, toolchain, &source)
    }
}

impl ClassLanguage {
    pub(super) fn build(&self, toolchain: &Toolchain) -> Result<GuestBuild> {
        let path = repository().join("target/guests").join(format!("{}.wasm", classes::workload(self.name)));
        Ok(to_guest_build((self.build)(toolchain, &repository().join("sdk").join(self.source), &path)?, path))
    }
}

/// Fails if a guest exists that is not listed, because it would never be built or tested.
pub(super) fn check_list() -> Result<()> {
    let is_known = |name: &str| {
        let sources = LANGUAGES.iter().flat_map(|language| WorkloadStyle::ALL.map(language.sources));
        sources.chain(CLASS_LANGUAGES.map(|language| language.source)).any(|source| source == name)
    };
    for (language, extension) in SINGLE_FILE_GUESTS {
        let directory = repository().join("sdk").join(language).join("conformance");
        for entry in fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
            let file = entry?.file_name().to_string_lossy().into_owned();
            let name = format!("{language}/conformance/{file}");
            if file.ends_with(extension) && !is_known(&name) && !SHARED_MODULES.contains(&name.as_str()) {
                bail!("sdk/{name} is not in the lists of xtask/src/conformance/languages.rs");
            }
        }
    }
    Ok(())
}

fn rust_source(style: WorkloadStyle) -> &'static str {
    match style {
        WorkloadStyle::ShardHandler => "rust/conformance",
        WorkloadStyle::Http => "rust/conformance-http",
    }
}

fn rust(style: WorkloadStyle, toolchain: &Toolchain, source: &Path) -> Result<GuestBuild> {
    guests::build_workspace(toolchain, source, &[&style.workload("rust")])?;
    Ok(GuestBuild::Component(component_path(style, "rust")))
}

fn c_source(style: WorkloadStyle) -> &'static str {
    match style {
        WorkloadStyle::ShardHandler => "c/conformance/handler.c",
        WorkloadStyle::Http => "c/conformance/http.c",
    }
}

fn c(style: WorkloadStyle, _: &Toolchain, source: &Path) -> Result<GuestBuild> {
    let path = component_path(style, "c");
    let work = repository().join("target/guests-build/c").join(style.workload("c"));
    let world = match style {
        WorkloadStyle::ShardHandler => c_guest::SHARD_HANDLER,
        WorkloadStyle::Http => c_guest::HTTP,
    };
    let include = repository().join("sdk/c").display().to_string();
    let component = c_guest::build(source, world, &["-I", &include], &work)?;
    fs::write(&path, component).with_context(|| path.display().to_string())?;
    Ok(GuestBuild::Component(path))
}

fn javascript_source(style: WorkloadStyle) -> &'static str {
    match style {
        WorkloadStyle::ShardHandler => "javascript/conformance/handler.ts",
        WorkloadStyle::Http => "javascript/conformance/http.ts",
    }
}

fn javascript(style: WorkloadStyle, _: &Toolchain, source: &Path) -> Result<GuestBuild> {
    let path = component_path(style, "javascript");
    Ok(to_guest_build(javascript_guest::build(source, &path)?, path))
}

fn python_source(style: WorkloadStyle) -> &'static str {
    match style {
        WorkloadStyle::ShardHandler => "python/conformance/conformance.py",
        WorkloadStyle::Http => "python/conformance/conformance_http.py",
    }
}

fn python(style: WorkloadStyle, _: &Toolchain, source: &Path) -> Result<GuestBuild> {
    let path = component_path(style, "python");
    Ok(to_guest_build(python_guest::build(source, &path)?, path))
}

fn go_source(style: WorkloadStyle) -> &'static str {
    match style {
        WorkloadStyle::ShardHandler => "go/conformance/handler",
        WorkloadStyle::Http => "go/conformance/http",
    }
}

fn go(style: WorkloadStyle, _: &Toolchain, source: &Path) -> Result<GuestBuild> {
    let path = component_path(style, "go");
    Ok(to_guest_build(go_guest::build(source, &style.workload("go"), &path)?, path))
}

fn to_guest_build(status: BuildStatus, path: PathBuf) -> GuestBuild {
    match status {
        BuildStatus::Component => GuestBuild::Component(path),
        BuildStatus::Missing(reason) => GuestBuild::Missing(reason),
    }
}

/// Returns the output path of a guest's component.
fn component_path(style: WorkloadStyle, language: &str) -> PathBuf {
    repository().join("target/guests").join(format!("{}.wasm", style.workload(language)))
}
