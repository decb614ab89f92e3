//! `cargo xtask check`: checks formatting, lints, documentation, licences and repository conventions. Changes
//! no tracked file.

use anyhow::Result;
use clap::Args;

use crate::test::{SDK_MANIFESTS, SDK_TARGET};
use crate::wasm_target::repository;
use crate::{cargo_tool, engine, lint, parallel, step};

/// Check formatting, lints, documentation, dependencies and tidiness.
#[derive(Args)]
pub(crate) struct Check {
    /// Check only the dependencies, against the current RustSec advisory database.
    #[arg(long, conflicts_with = "scripts")]
    advisories: bool,
    /// Check only Python, JavaScript, TypeScript and Go files.
    #[arg(long)]
    scripts: bool,
    /// Omit rustdoc, `tests/tidy` and the code that only builds without failpoints contain.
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
    // Test targets enable the `failpoints` feature, so only this run checks the code that users build.
    clippy_on_test_build(&["--workspace"])?;
    step::cargo(["test", "--locked", "--package", "shardloom-tidy"]).run()?;
    step::cargo(["doc", "--workspace", "--no-deps", "--locked"]).env("RUSTDOCFLAGS", "-D warnings").run()
}

fn lint_sources() -> Result<()> {
    install_components()?;
    check_formatting()?;
    let other_checks = || {
        lint::run()?;
        lint_rust_sdk()?;
        engine::lint()?;
        // Advisories are excluded, because checking a commit must give the same result tomorrow.
        deny(&["bans", "licenses", "sources"])
    };
    parallel::join(
        // Report a failure immediately, because `join` waits for the much longer build of the dependencies.
        || other_checks().inspect_err(|error| eprintln!("xtask: {error:#}")),
        || clippy_on_test_build(&["--workspace", "--all-targets"]),
    )
    .map(drop)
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

fn lint_rust_sdk() -> Result<()> {
    for manifest in SDK_MANIFESTS {
        clippy(&["--manifest-path", manifest, "--target-dir", SDK_TARGET, "--all-targets"])?;
    }
    Ok(())
}

fn clippy(arguments: &[&str]) -> Result<()> {
    step::cargo(["clippy", "--locked"].iter().chain(arguments).chain(&["--", "-D", "warnings"])).run()
}

/// Shares the compiled dependencies with the tests, but lints every crate again on each run.
fn clippy_on_test_build(arguments: &[&str]) -> Result<()> {
    step::cargo(["build", "--locked"].iter().chain(arguments))
        .env("RUSTC_WORKSPACE_WRAPPER", repository().join("xtask/lint/clippy-wrapper"))
        .run()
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

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const MAIN: &str = "fn main() {\n    sample::run();\n}\n";
    const SOURCES: [(&str, &str); 4] = [
        ("build.rs", "fn main() {}\n"),
        ("src/lib.rs", "pub fn run() {}\n"),
        ("src/main.rs", MAIN),
        ("examples/example.rs", MAIN),
    ];
    /// rustc accepts this item, and clippy warns about it.
    const WARNING: &str = "const _: &'static str = \"\";\n";

    #[test]
    fn checks_every_target_and_keeps_the_compiled_binary() {
        install_components().unwrap();
        let root = tempfile::tempdir().unwrap();
        let path = |file: &str| root.path().join(file).display().to_string();
        let write = |file: &str, text: &str| {
            fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            fs::write(path(file), text).unwrap();
        };
        write("Cargo.toml", "[package]\nname = \"sample\"\nedition = \"2024\"\n[workspace]\n");
        for (file, text) in SOURCES {
            write(file, text);
        }
        let (manifest, target) = (path("Cargo.toml"), path("target"));
        let arguments = ["--manifest-path", &manifest, "--target-dir", &target, "--all-targets"];
        step::cargo(["build"].iter().chain(&arguments)).run().unwrap();

        for (file, text) in SOURCES {
            write(file, &format!("{text}{WARNING}"));
            assert!(clippy_on_test_build(&arguments).is_err(), "{file} was not linted");
            write(file, text);
            clippy_on_test_build(&arguments).unwrap();
        }
        assert!(step::program(path("target/debug/sample"), ["--version"]).succeeds());
    }
}
