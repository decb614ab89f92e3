//! Sets up a toolchain that compiles Rust to WebAssembly.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

/// The target for which guests are compiled.
pub(crate) const TARGET: &str = "wasm32-unknown-unknown";

/// The toolchain that compiles guests.
#[derive(Debug)]
pub struct Toolchain {
    /// The linker directory of the compiler that built this program. These linkers support the component
    /// model.
    linkers: PathBuf,
}

impl Toolchain {
    /// Returns a cargo command that compiles for [`TARGET`] with the component linker, regardless of the
    /// caller's environment.
    pub(crate) fn cargo(&self) -> Command {
        let mut command = Command::new("cargo");
        for variable in [
            "RUSTFLAGS",
            "RUSTC_WRAPPER",
            "RUSTC_WORKSPACE_WRAPPER",
            "CARGO_BUILD_TARGET",
            "CARGO_TARGET_DIR",
        ] {
            command.env_remove(variable);
        }
        // This overrides each project's own linker setting. With different settings, the projects would
        // rebuild their shared dependencies in every run.
        command.env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER", self.linkers.join("wasm-component-ld"));
        let flags = [
            format!("-Clink-arg=--wasm-ld-path={}", self.linkers.join("gcc-ld/wasm-ld").display()),
            // The stack is placed first in memory, so that an overflow traps. Guests need only a small stack.
            "-Clink-arg=-zstack-size=65536".to_owned(),
        ];
        command.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"));
        command
    }
}

/// Returns the toolchain, and adds the target with rustup if it is missing.
pub fn ensure() -> Result<Toolchain> {
    let rustc = PathBuf::from("rustc");
    let linkers = PathBuf::from(output(Command::new(&rustc).args(["--print", "sysroot"]))?)
        .join("lib/rustlib")
        .join(host_triple(&rustc)?)
        .join("bin");
    ensure!(
        linkers.join("wasm-component-ld").exists(),
        "{} has no wasm-component-ld: install Rust by rustup (https://rustup.rs)",
        linkers.display()
    );
    if !has_std(&rustc)? {
        run(Command::new("rustup").args(["target", "add", TARGET]).stdin(Stdio::null()))?;
    }
    Ok(Toolchain { linkers })
}

/// Returns whether the compiler has a standard library for the target.
fn has_std(rustc: &Path) -> Result<bool> {
    let directory = output(Command::new(rustc).args(["--print", "target-libdir", "--target", TARGET]))?;
    Ok(Path::new(&directory).exists())
}

/// Returns `target/tools`, the directory for tools that xtask builds or downloads.
pub fn tools() -> Result<PathBuf> {
    let directory = repository().join("target/tools");
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    Ok(directory)
}

/// Returns the repository root.
pub fn repository() -> &'static Path {
    let manifest_directory = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest_directory.parent().unwrap_or(manifest_directory)
}

pub fn host_triple(rustc: &Path) -> Result<String> {
    let text = output(Command::new(rustc).arg("-vV"))?;
    let triple = text.lines().find_map(|line| line.strip_prefix("host: ")).map(str::to_owned);
    triple.context("`rustc -vV` names no host")
}

/// Runs a command silently, and returns whether it succeeded.
pub fn succeeds(command: &mut Command) -> bool {
    let quiet_command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet_command.status().is_ok_and(|status| status.success())
}

/// Runs a command that must succeed.
pub fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("starting {command:?}"))?;
    ensure!(status.success(), "{command:?} failed: {status}");
    Ok(())
}

/// Runs a command that must succeed, and returns its output without trailing whitespace.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?} failed: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}
