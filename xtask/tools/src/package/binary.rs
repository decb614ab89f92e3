//! The stripped binary that goes into packages, and its system requirements.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use xtask::wasm_target::{output, run};

/// A processor's architecture, by the name that Debian and container images have for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Architecture {
    Amd64,
    Arm64,
}

impl Architecture {
    /// Returns this machine's architecture.
    pub(super) fn native() -> Result<Self> {
        match std::env::consts::ARCH {
            "x86_64" => Ok(Self::Amd64),
            "aarch64" => Ok(Self::Arm64),
            other => bail!("packages are made for amd64 and arm64, and this machine is {other}"),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// Returns the name that compilers use.
    pub(super) fn machine(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// Returns the name of a toolchain program for this architecture. For the native one, that is `name`
    /// itself.
    pub(super) fn tool(self, name: &str) -> Result<String> {
        let foreign = || format!("{}-linux-gnu-{}", self.machine(), if name == "cc" { "gcc" } else { name });
        Ok(if self == Self::native()? { name.to_owned() } else { foreign() })
    }

    /// Reads the architecture from byte 18 of an ELF header.
    fn from_elf(elf: &[u8]) -> Result<Self> {
        ensure!(elf.starts_with(b"\x7fELF"), "it is no program of Linux");
        match elf.get(18..20) {
            Some([62, 0]) => Ok(Self::Amd64),
            Some([183, 0]) => Ok(Self::Arm64),
            _ => bail!("it is neither for amd64 nor for arm64"),
        }
    }
}

/// A binary to be packaged.
pub(super) struct PackagedBinary {
    path: PathBuf,
    pub(super) architecture: Architecture,
    /// The stripped binary.
    pub(super) bytes: Vec<u8>,
    /// The shared libraries and the loader. Empty for a static binary.
    pub(super) libraries: Vec<PathBuf>,
}

impl PackagedBinary {
    /// Reads and strips a binary. Intermediate files go in `work`.
    pub(super) fn open(path: &Path, work: &Path) -> Result<Self> {
        let path = fs::canonicalize(path).with_context(|| format!("the binary {}", path.display()))?;
        let context = || path.display().to_string();
        let architecture =
            Architecture::from_elf(&fs::read(&path).with_context(context)?).with_context(context)?;
        let stripped_path = work.join(format!("shardloom-{}", architecture.name()));
        let strip = architecture.tool("strip")?;
        run(Command::new(&strip).arg("--strip-all").arg("-o").arg(&stripped_path).arg(&path))
            .with_context(|| format!("`{strip}` takes the symbols out; it is in Debian's binutils"))?;
        let bytes = fs::read(&stripped_path).with_context(|| stripped_path.display().to_string())?;
        let libraries = libraries(&path)?;
        Ok(Self { path, architecture, bytes, libraries })
    }

    /// Runs the binary and returns its output.
    pub(super) fn run_with_args(&self, args: &[&str]) -> Result<String> {
        let mut command = if self.architecture == Architecture::native()? {
            Command::new(&self.path)
        } else {
            let mut emulator = Command::new(format!("qemu-{}-static", self.architecture.machine()));
            emulator.arg(&self.path);
            emulator
        };
        let stdout = output(command.args(args).stdin(Stdio::null()));
        stdout.with_context(|| {
            match self.architecture == Architecture::native().unwrap_or(self.architecture) {
                true => "the binary is older than this repository, or does not run".to_owned(),
                false => "a binary for another architecture runs with Debian's qemu-user-static".to_owned(),
            }
        })
    }

    /// Returns the newest glibc version that the binary requires, or `None` if it is static.
    pub(super) fn glibc(&self) -> Option<String> {
        if self.libraries.is_empty() {
            return None;
        }
        let marker = b"GLIBC_2.";
        let minors = self.bytes.windows(marker.len() + 2).filter(|bytes| bytes.starts_with(marker));
        let minors =
            minors.filter_map(|bytes| std::str::from_utf8(&bytes[marker.len()..]).ok()?.parse().ok());
        minors.max().map(|minor: u32| format!("2.{minor}"))
    }
}

/// Returns a binary's shared libraries, as the loader resolves them on this machine.
fn libraries(binary: &Path) -> Result<Vec<PathBuf>> {
    let ldd_output =
        Command::new("ldd").arg(binary).env("LC_ALL", "C").output().context("`ldd`, of glibc")?;
    // For a static binary, `ldd` prints a notice and fails.
    let lines = String::from_utf8_lossy(&ldd_output.stdout).into_owned();
    ensure!(!lines.contains("not found"), "{} lacks libraries here:\n{lines}", binary.display());
    let paths = lines.lines().filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')));
    Ok(paths.map(PathBuf::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_binary_lists_libraries() {
        let work = tempfile::tempdir().unwrap();
        let program = PackagedBinary::open(&std::env::current_exe().unwrap(), work.path()).unwrap();
        assert_eq!(program.architecture, Architecture::native().unwrap());
        let has_library = |name: &str| {
            program.libraries.iter().any(|path| path.exists() && path.to_string_lossy().contains(name))
        };
        assert!(has_library("libc.so.6") && has_library("ld-linux"), "{:?}", program.libraries);
        assert!(program.glibc().is_some_and(|version| version.starts_with("2.")), "{:?}", program.glibc());
    }

    #[test]
    fn rejects_invalid_elf() {
        assert!(Architecture::from_elf(b"#!/bin/sh").is_err());
        assert!(Architecture::from_elf(b"\x7fELF").is_err());
    }
}
