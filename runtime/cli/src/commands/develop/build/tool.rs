//! Helpers for running external build tools.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

/// Installation instructions for Python.
pub(super) const PYTHON_INSTALL_HINT: &str = "Python 3.10 or later, with pip and venv (on Debian or Ubuntu, run \
    `apt-get install python3-venv`; otherwise see https://www.python.org/downloads)";

/// Creates a command that runs `program` in the project directory.
pub(super) fn tool(program: impl AsRef<std::ffi::OsStr>, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(directory).stdin(Stdio::null());
    command
}

/// Returns whether a command runs and succeeds. Discards its output.
pub(super) fn succeeds(command: &mut Command) -> bool {
    let quiet_command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet_command.status().is_ok_and(|status| status.success())
}

/// Returns a command's standard output, if it runs and succeeds.
pub(super) fn capture_stdout(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the shell command that installs a PyPI package into the project's own virtual environment.
pub(super) fn pip_install(directory: &Path, package: &str) -> String {
    let venv = directory.join(".venv");
    format!("python3 -m venv {0} && {0}/bin/pip install {package}", venv.display())
}

/// Runs a command, and fails unless it succeeds. Its output goes to standard error, to keep our standard
/// output clean.
pub(super) fn run(command: &mut Command) -> anyhow::Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let status =
        command.stdout(std::io::stderr()).status().with_context(|| format!("cannot start {program}"))?;
    if !status.success() {
        bail!("{program} failed with {status}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn install_command_targets_project_venv() {
        let command = pip_install(Path::new("apps/greeter"), "it==1");
        assert_eq!(command, "python3 -m venv apps/greeter/.venv && apps/greeter/.venv/bin/pip install it==1");
    }
}
