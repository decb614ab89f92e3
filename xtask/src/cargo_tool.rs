//! Finds or installs the cargo plugins that the checks and tests need.

use std::path::PathBuf;

use anyhow::Result;
use shardloom_harness::artefacts;

use crate::step;

/// A cargo plugin. Its versions are pinned, so that a new release cannot break old commits.
pub(crate) struct CargoTool {
    name: &'static str,
    /// The version to build from source.
    source_version: &'static str,
    /// The prebuilt version on conda-forge, which micromamba installs in seconds.
    conda_version: &'static str,
}

pub(crate) const DENY: CargoTool =
    CargoTool { name: "cargo-deny", source_version: "0.22.3", conda_version: "0.19.0" };

pub(crate) const NEXTEST: CargoTool =
    CargoTool { name: "cargo-nextest", source_version: "0.9.155", conda_version: "0.9.132" };

impl CargoTool {
    /// Returns the tool's program. If it is not on `PATH`, it is installed in `target/tools`.
    pub(crate) fn ensure(&self) -> Result<PathBuf> {
        let Self { name, source_version, conda_version } = *self;
        let cargo_root = artefacts::workspace().join("target").join("tools");
        let conda_prefix = cargo_root.join(name);
        let [built_path, prebuilt] = [&cargo_root, &conda_prefix].map(|root| root.join("bin").join(name));
        for candidate in [PathBuf::from(name), prebuilt.clone(), built_path.clone()] {
            if step::program(&candidate, ["--version"]).succeeds() {
                return Ok(candidate);
            }
        }
        let (prefix, package) = (conda_prefix.display().to_string(), format!("{name}={conda_version}"));
        let fetch = ["create", "--yes", "--quiet", "--prefix", &prefix, "--channel", "conda-forge", &package];
        if step::program("micromamba", ["--version"]).succeeds()
            && step::program("micromamba", fetch).run().is_ok()
        {
            return Ok(prebuilt);
        }
        eprintln!("{name} is not installed: building it in target/tools, which takes a few minutes");
        let root = cargo_root.display().to_string();
        // These tools use little CPU time, so an optimised build would cost more than it saves.
        step::cargo(["install", name, "--debug", "--locked", "--version", source_version, "--root", &root])
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .run()?;
        Ok(built_path)
    }
}
