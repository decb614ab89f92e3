//! Locates the binary and the guests. The binary is rebuilt first, so that no test runs a stale one.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock, PoisonError};

use anyhow::{Context, Result, bail};
use shardloom_control::level::{LEVEL, LEVEL_FLOOR};

static SELECTED_BINARY: Mutex<Option<PathBuf>> = Mutex::new(None);
static DEFAULT_BINARY: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();

/// The highest format level that the latest release reads.
pub const RELEASED_LEVEL: u64 = LEVEL_FLOOR.0 as u64;
/// The highest format level that [`binary`] reads.
pub const NEWEST_LEVEL: u64 = LEVEL.0 as u64;

/// Returns the `shardloom` binary that [`use_binary`] selected. The default is `SHARDLOOM_BIN` if set, or
/// else a fresh build next to this program.
pub fn binary() -> Result<PathBuf> {
    if let Some(path) = SELECTED_BINARY.lock().unwrap_or_else(PoisonError::into_inner).clone() {
        return Ok(path);
    }
    let lookup = DEFAULT_BINARY.get_or_init(|| match std::env::var_os("SHARDLOOM_BIN") {
        Some(path) => Ok(path.into()),
        None => build(&["--package", "shardloom"], "shardloom").map_err(|error| format!("{error:#}")),
    });
    lookup.clone().map_err(anyhow::Error::msg)
}

/// Returns a binary of the latest release: `SHARDLOOM_RELEASED_BIN` if set, or else a script that runs
/// [`binary`] capped at [`RELEASED_LEVEL`].
pub fn released_binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("SHARDLOOM_RELEASED_BIN") {
        return Ok(path.into());
    }
    let binary = binary()?;
    let directory = binary.parent().context("the binary has no parent directory")?;
    let script = format!(
        "#!/bin/sh\nSHARDLOOM_FORMATS_MAX={RELEASED_LEVEL} exec \"$(dirname \"$0\")/{}\" \"$@\"\n",
        binary.file_name().context("the binary has no name")?.display()
    );
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(script.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(0o755))?;
    let path = directory.join(format!("shardloom-level-{RELEASED_LEVEL}"));
    // The file is replaced atomically, so processes that are already running keep the old one.
    file.into_temp_path().persist(&path)?;
    Ok(path)
}

/// Selects the binary for all later calls to [`binary`] in this process.
pub fn use_binary(path: PathBuf) {
    *SELECTED_BINARY.lock().unwrap_or_else(PoisonError::into_inner) = Some(path);
}

/// Returns the path of a guest's component, in `SHARDLOOM_GUESTS` or else `target/guests`. Fails if it has
/// not been built.
pub fn guest(name: &str) -> Result<PathBuf> {
    let directory = match std::env::var_os("SHARDLOOM_GUESTS") {
        Some(path) => PathBuf::from(path),
        None => workspace().join("target").join("guests"),
    };
    let path = directory.join(format!("{name}.wasm"));
    if !path.exists() {
        bail!("{} is missing: run `cargo xtask guests`", path.display());
    }
    Ok(path)
}

/// Returns the workspace root.
pub fn workspace() -> PathBuf {
    let manifest_directory = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest_directory.ancestors().nth(2).unwrap_or(manifest_directory).to_owned()
}

fn build(args: &[&str], name: &str) -> Result<PathBuf> {
    let directory = profile_directory()?;
    let target = directory.parent().context("this program is not in a target directory")?;

    let mut cargo = cargo();
    cargo.args(["build", "--quiet", "--locked"]).args(args);
    cargo.arg("--target-dir").arg(target);
    cargo.args(["--profile", if directory.ends_with("release") { "release" } else { "test" }]);
    let status = cargo.status().context("cannot start cargo")?;
    if !status.success() {
        bail!("the binary `{name}` does not build: {status}");
    }
    Ok(directory.join(name))
}

/// Returns a [`command`] for the cargo that runs this program.
pub fn cargo() -> Command {
    command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Returns a command for the workspace root, without the package variables that a parent cargo has set.
///
/// The program may run cargo. Build scripts that track these variables would then see a change, and their
/// dependents would be rebuilt every time.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_", "CARGO_PRIMARY_"];
        if prefixes.iter().any(|prefix| text.starts_with(prefix)) {
            command.env_remove(&name);
        }
    }
    command.current_dir(workspace());
    command
}

/// Returns the `target/PROFILE` directory that this program was built into.
pub fn profile_directory() -> Result<PathBuf> {
    // This program is target/PROFILE/NAME, or a test in target/PROFILE/build/PACKAGE/HASH/out.
    let program = std::env::current_exe()?;
    let is_test = program.parent().is_some_and(|parent| parent.ends_with("out"));
    let directory = program.ancestors().nth(if is_test { 5 } else { 1 });
    Ok(directory.context("this program has no parent directory")?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_selection_replaces_a_binary_in_use() {
        for name in ["tested", "instrumented"] {
            use_binary(name.into());
            assert_eq!(binary().unwrap(), Path::new(name));
        }
    }
}
