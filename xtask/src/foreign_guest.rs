//! Components that were not written for Shardloom. They are examples from published crates, built unmodified
//! from cargo's downloaded sources with their own manifests and lock files. None of their code is in this
//! repository.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::wasm_target::{TARGET, Toolchain, output, repository, run};

/// A third-party example component.
#[derive(Debug)]
pub(crate) struct ForeignGuest {
    /// The name under which the component is installed.
    pub(crate) name: &'static str,
    /// The published crate.
    package: &'static str,
    /// The name of the crate's example.
    example: &'static str,
    /// The workspace in this repository that depends on the crate, and whose lock file selects its version.
    locked_by: &'static str,
}

/// One example that uses a full library over `wasi:http` 0.2, and one with raw bindings for each `wasi:http`
/// version.
pub(crate) const FOREIGN_GUESTS: [ForeignGuest; 3] = [
    ForeignGuest {
        name: "foreign-wstd",
        package: "wstd",
        example: "http_server",
        locked_by: "examples/url-shortener",
    },
    ForeignGuest { name: "foreign-wasip2", package: "wasip2", example: "http-proxy", locked_by: "guests" },
    ForeignGuest { name: "foreign-wasip3", package: "wasip3", example: "http-proxy", locked_by: "guests" },
];

/// The output of `cargo metadata`.
#[derive(Deserialize)]
struct CargoMetadata {
    packages: Vec<MetadataPackage>,
}

#[derive(Deserialize)]
struct MetadataPackage {
    name: String,
    version: String,
    manifest_path: PathBuf,
    targets: Vec<MetadataTarget>,
}

#[derive(Deserialize)]
struct MetadataTarget {
    name: String,
    kind: Vec<String>,
}

impl ForeignGuest {
    /// Builds the component. `build` is a dedicated directory for intermediate files.
    pub(crate) fn build(&self, toolchain: &Toolchain, build: &Path) -> Result<Vec<u8>> {
        let manifest = self.manifest(toolchain)?;
        let mut cargo = toolchain.cargo();
        // Build without optimisation, because the dependencies of the crate's other examples take longer to
        // compile than these examples run. Omit debug information, which would be most of the component.
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "false").current_dir(repository());
        cargo.args(["build", "--locked", "--target", TARGET, "--example", self.example]);
        cargo.arg("--manifest-path").arg(manifest);
        run(cargo.arg("--target-dir").arg(build))?;
        let file = format!("{}.wasm", self.example.replace('-', "_"));
        let file = build.join(TARGET).join("debug/examples").join(file);
        fs::read(&file).with_context(|| file.display().to_string())
    }

    /// Returns the path of the crate's manifest. Cargo downloads the crate if needed.
    fn manifest(&self, toolchain: &Toolchain) -> Result<PathBuf> {
        let mut cargo = toolchain.cargo();
        cargo.current_dir(repository().join(self.locked_by));
        cargo.args(["metadata", "--locked", "--format-version", "1", "--filter-platform", TARGET]);
        let metadata: CargoMetadata =
            serde_json::from_str(&output(&mut cargo)?).context("`cargo metadata`")?;
        let package = metadata.packages.into_iter().filter(|package| package.name == self.package);
        // If there are several versions, the older ones belong to other crates.
        let package = package.max_by_key(|package| parse_version(&package.version));
        let package = package.with_context(|| format!("{} is not locked there", self.package))?;
        let is_example = |target: &MetadataTarget| {
            target.name == self.example && target.kind.iter().any(|kind| kind == "example")
        };
        let has_example = package.targets.iter().any(is_example);
        let MetadataPackage { version, manifest_path, .. } = package;
        has_example.then_some(manifest_path).with_context(|| {
            format!("{} {version} has no example {}: choose another one", self.package, self.example)
        })
    }
}

/// Parses the numeric parts of a version, for comparison.
fn parse_version(text: &str) -> Vec<u64> {
    text.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
}
