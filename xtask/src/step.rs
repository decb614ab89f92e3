//! Runs a command as a build step, which is logged, timed and checked for success.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use shardloom_harness::artefacts;

/// A command to run in the repository root.
pub struct CommandStep {
    command: Command,
    label: String,
}

/// Returns a step for the cargo that runs this program.
pub fn cargo<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> CommandStep {
    let mut command = artefacts::cargo();
    command.args(arguments);
    CommandStep::new(command, "cargo")
}

/// Returns a step for any program.
pub fn program<S: AsRef<OsStr>>(
    name: impl AsRef<OsStr>,
    arguments: impl IntoIterator<Item = S>,
) -> CommandStep {
    let mut command = artefacts::command(&name);
    command.args(arguments);
    CommandStep::new(command, &name.as_ref().to_string_lossy())
}

impl CommandStep {
    fn new(mut command: Command, name: &str) -> Self {
        command.stdin(Stdio::null());
        let args = command.get_args().map(|arg| arg.to_string_lossy().into_owned());
        let label = std::iter::once(name.to_owned()).chain(args).collect::<Vec<_>>().join(" ");
        Self { command, label }
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// Sets the working directory, which defaults to the repository root.
    pub fn directory(mut self, directory: &Path) -> Self {
        self.command.current_dir(directory);
        self
    }

    /// Runs the command and shows its output. Fails if it cannot start or exits with a non-zero code.
    pub fn run(mut self) -> Result<()> {
        eprintln!("==> {}", self.label);
        let started = Instant::now();
        let status = self.command.status().with_context(|| self.label.clone())?;
        if !status.success() {
            bail!("`{}` failed: {status}", self.label);
        }
        eprintln!("    done in {:.1} s", started.elapsed().as_secs_f32());
        Ok(())
    }

    /// Runs the command silently, and returns whether it exited with code 0.
    pub fn succeeds(mut self) -> bool {
        let status = self.command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    }
}

/// Builds a binary of the workspace exactly as the tests do, and returns its path.
pub(crate) fn build_for_tests(name: &str) -> Result<PathBuf> {
    // With an example among the targets, cargo selects the same dependency features as for the tests.
    let target = build(&["--workspace", "--bin", name, "--example", "count"])?;
    Ok(target.join("debug").join(name))
}

/// Builds the `shardloom` binary as `cargo install` does, and returns its path.
pub fn build_release() -> Result<PathBuf> {
    build(&["--release", "--package", "shardloom"]).map(|target| target.join("release/shardloom"))
}

/// Builds into this program's target directory, and returns that directory.
fn build(arguments: &[&str]) -> Result<PathBuf> {
    let profile = artefacts::profile_directory()?;
    let target = profile.parent().context("this program is not in a target directory")?;
    cargo(["build", "--locked"].iter().chain(arguments)).env("CARGO_TARGET_DIR", target).run()?;
    Ok(target.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_do_not_inherit_package_variables() {
        assert!(program("printenv", ["PATH"]).succeeds());
        for name in ["CARGO_PKG_NAME", "CARGO_MANIFEST_DIR"] {
            assert!(std::env::var_os(name).is_some(), "the test runner did not set {name}");
            assert!(!program("printenv", [name]).succeeds(), "{name} was inherited");
        }
    }
}
