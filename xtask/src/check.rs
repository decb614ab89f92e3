//! `cargo xtask check`: checks formatting, lints, documentation, licences and repository conventions. Changes
//! no tracked file.

use anyhow::Result;
use clap::Args;

use crate::test::{SDK_MANIFESTS, SDK_TARGET};
use crate::{cargo_tool, lint, step};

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
            "examples/url-shortener/Cargo.toml",
            "sdk/rust/conformance-class/Cargo.toml",
            "sdk/rust/conformance-http/Cargo.toml",
        ];
        for manifest in standalone.iter().chain(&SDK_MANIFESTS) {
            step::cargo(["fmt", "--all", "--check", "--manifest-path", manifest]).run()?;
        }
        step::cargo(["test", "--locked", "--package", "shardloom-tidy"]).run()?;
        step::cargo(["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"]).run()?;
        // Test targets enable the `failpoints` feature, so only this run checks the code that users build.
        step::cargo(["clippy", "--workspace", "--locked", "--", "-D", "warnings"]).run()?;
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
    step::program(cargo_tool::DENY.ensure()?, ["--workspace", "--locked", "check"].iter().chain(checks)).run()
}
