//! `cargo xtask check`: checks formatting, lints, documentation, licences and repository conventions. Changes
//! no tracked file.

use anyhow::Result;
use clap::Args;

use crate::test::{SDK_MANIFESTS, SDK_TARGET};
use crate::{cargo_tool, lint, parallel, step};

/// Check formatting, lints, documentation, dependencies and tidiness.
#[derive(Args)]
pub(crate) struct Check {
    /// Check only the dependencies, against the current RustSec advisory database.
    #[arg(long, conflicts_with = "scripts")]
    advisories: bool,
    /// Check only Python, JavaScript, TypeScript and Go files.
    #[arg(long)]
    scripts: bool,
    /// Omit rustdoc, which the release check runs, and `tests/tidy`, which every test tier includes.
    #[arg(long, conflicts_with_all = ["advisories", "scripts"])]
    ci: bool,
}

impl Check {
    pub(crate) fn run(self) -> Result<()> {
        if self.advisories {
            return deny(&["advisories"]);
        }
        if self.scripts {
            return lint::run();
        }
        if self.ci { lint_sources() } else { all() }
    }
}

/// Runs every check except `--advisories`.
pub fn all() -> Result<()> {
    lint_sources()?;
    step::cargo(["test", "--locked", "--package", "shardloom-tidy"]).run()?;
    step::cargo(["doc", "--workspace", "--no-deps", "--locked"]).env("RUSTDOCFLAGS", "-D warnings").run()
}

fn lint_sources() -> Result<()> {
    install_components()?;
    check_formatting()?;
    let other_checks = || {
        lint::run()?;
        lint_rust_sdk()?;
        // Advisories are excluded, because checking a commit must give the same result tomorrow.
        deny(&["bans", "licenses", "sources"])
    };
    parallel::join(other_checks, lint_workspace).map(drop)
}

fn check_formatting() -> Result<()> {
    step::cargo(["fmt", "--all", "--check"]).run()?;
    let standalone = [
        "guests/Cargo.toml",
        "tests/fuzz/driver/Cargo.toml",
        "examples/url-shortener/Cargo.toml",
        "sdk/rust/conformance-class/Cargo.toml",
        "sdk/rust/conformance-http/Cargo.toml",
    ];
    for manifest in standalone.iter().chain(&SDK_MANIFESTS) {
        step::cargo(["fmt", "--all", "--check", "--manifest-path", manifest]).run()?;
    }
    Ok(())
}

fn lint_workspace() -> Result<()> {
    clippy(&["--workspace", "--all-targets"])?;
    // Test targets enable the `failpoints` feature, so only this run checks the code that users build.
    clippy(&["--workspace"])
}

fn lint_rust_sdk() -> Result<()> {
    for manifest in SDK_MANIFESTS {
        clippy(&["--manifest-path", manifest, "--target-dir", SDK_TARGET, "--all-targets"])?;
    }
    Ok(())
}

fn clippy(arguments: &[&str]) -> Result<()> {
    step::cargo(["clippy", "--locked"].iter().chain(arguments).chain(&["--", "-D", "warnings"])).run()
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
    step::program(cargo_tool::DENY.ensure()?, ["--workspace", "--locked", "check"].iter().chain(checks)).run()
}
