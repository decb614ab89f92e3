//! `cargo xtask check`: checks formatting, lints, documentation, licences and repository conventions. Changes
//! no tracked file.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use shardloom_harness::artefacts;

use crate::test::{SDK_MANIFESTS, SDK_TARGET};
use crate::{lint, step};

/// The cargo-deny version to build if none is installed. It is pinned, so that a new release cannot break old
/// commits.
const CARGO_DENY: &str = "0.20.2";

/// The prebuilt version on conda-forge, which micromamba installs in seconds.
const CARGO_DENY_PREBUILT: &str = "0.19.0";

/// Check formatting, lints, documentation, dependencies and tidiness.
#[derive(Args)]
pub(crate) struct Check {
    /// Check only the dependencies, against the current RustSec advisory database.
    #[arg(long, conflicts_with = "scripts")]
    advisories: bool,
    /// Check only Python, JavaScript, TypeScript and Go files.
    #[arg(long)]
    scripts: bool,
}

impl Check {
    pub(crate) fn run(self) -> Result<()> {
        if self.advisories {
            return deny(&["advisories"]);
        }
        lint::run()?;
        if self.scripts {
            return Ok(());
        }
        install_components()?;
        step::cargo(["fmt", "--all", "--check"]).run()?;
        let standalone = [
            "guests/Cargo.toml",
            "tests/fuzz/driver/Cargo.toml",
            "examples/inventory/Cargo.toml",
            "examples/url-shortener/Cargo.toml",
            "sdk/rust/conformance-http/Cargo.toml",
        ];
        for manifest in standalone.iter().chain(&SDK_MANIFESTS) {
            step::cargo(["fmt", "--all", "--check", "--manifest-path", manifest]).run()?;
        }
        step::cargo(["test", "--locked", "--package", "shardloom-tidy"]).run()?;
        step::cargo(["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"]).run()?;
        for manifest in SDK_MANIFESTS {
            let lint = ["clippy", "--manifest-path", manifest, "--target-dir", SDK_TARGET];
            let strictly = ["--all-targets", "--locked", "--", "-D", "warnings"];
            step::cargo(lint.into_iter().chain(strictly)).run()?;
        }
        step::cargo(["doc", "--workspace", "--no-deps", "--locked"])
            .env("RUSTDOCFLAGS", "-D warnings")
            .run()?;
        // Advisories are excluded, because checking a commit must give the same result tomorrow.
        deny(&["bans", "licenses", "sources"])
    }
}

/// Installs rustfmt and clippy if needed. They are in rustup's default profile, but not in the minimal one.
fn install_components() -> Result<()> {
    for (probe, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        if !step::cargo([probe, "--version"]).succeeds() {
            step::program("rustup", ["component", "add", component]).run()?;
        }
    }
    Ok(())
}

fn deny(checks: &[&str]) -> Result<()> {
    step::program(cargo_deny()?, ["--workspace", "--locked", "check"].iter().chain(checks)).run()
}

fn cargo_deny() -> Result<PathBuf> {
    let root = artefacts::workspace().join("target").join("tools");
    let [built, prebuilt] = [root.clone(), root.join("cargo-deny")].map(|root| root.join("bin/cargo-deny"));
    for candidate in [PathBuf::from("cargo-deny"), prebuilt.clone(), built.clone()] {
        if step::program(&candidate, ["--version"]).succeeds() {
            return Ok(candidate);
        }
    }
    let (prefix, wanted) =
        (root.join("cargo-deny").display().to_string(), format!("cargo-deny={CARGO_DENY_PREBUILT}"));
    let fetch = ["create", "--yes", "--quiet", "--prefix", &prefix, "--channel", "conda-forge", &wanted];
    if step::program("micromamba", ["--version"]).succeeds()
        && step::program("micromamba", fetch).run().is_ok()
    {
        return Ok(prebuilt);
    }
    eprintln!("cargo-deny is not installed: it is built once, into target/tools (about two minutes)");
    let root = root.display().to_string();
    // cargo-deny runs for only seconds, so an optimised build would cost more time than it saves.
    step::cargo(["install", "cargo-deny", "--debug", "--locked", "--version", CARGO_DENY, "--root", &root])
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .run()?;
    Ok(built)
}
