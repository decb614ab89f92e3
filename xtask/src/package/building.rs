//! Builds the binary of the packages: static, and optimised by a profile of its own work.
//!
//! For the profile it is built twice. The first binary counts what it runs while it is [trained](super::training). By
//! these counts the compiler keeps the code of a call together, so that more of it stays in the processor's caches.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;

use super::image::digest;
use super::program::Architecture;
use super::training;
use crate::step::{self, Step};
use crate::wasm_target::{output, succeeds};

/// What keeps a static binary from loading libraries of its machine when it looks names up.
const RESOLVER: &str = "xtask/package/resolver.c";
/// Stands between cargo and the compiler: these flags are for the binary alone.
const LINKING: &str = r#"#!/bin/sh
case " $* " in
*" --crate-name shardloom "*" --crate-type bin "*)
    exec "$@" -C target-feature=+crt-static -C link-arg="{resolver}" ;;
esac
exec "$@"
"#;

/// Builds binaries for one architecture.
pub(super) struct Building {
    architecture: Architecture,
    /// As Rust calls it.
    target: String,
    /// Where cargo builds.
    directory: PathBuf,
    /// [`LINKING`], as a program.
    linking: PathBuf,
}

impl Building {
    pub(super) fn new(architecture: Architecture) -> Result<Building> {
        let machine = architecture.machine();
        let (compiler, target) = (architecture.tool("cc")?, format!("{machine}-unknown-linux-gnu"));
        ensure!(
            library(&target)?.exists() && succeeds(Command::new(&compiler).arg("--version")),
            "this toolchain does not build for {}: run `rustup target add {target}`, and install {compiler} \
             (Debian's gcc-{}-linux-gnu)",
            architecture.name(),
            machine.replace('_', "-"),
        );
        let directory = artefacts::workspace().join("target");
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let resolver = directory.join(format!("resolver-{machine}.o"));
        step::program(&compiler, ["-c", "-O2", RESOLVER, "-o", &resolver.display().to_string()]).run()?;
        let linking = directory.join(format!("rustc-static-{machine}"));
        fs::write(&linking, LINKING.replace("{resolver}", &resolver.display().to_string()))?;
        fs::set_permissions(&linking, fs::Permissions::from_mode(0o755))?;
        Ok(Building { architecture, target, directory, linking })
    }

    /// Builds a binary without a profile, and returns it.
    pub(super) fn plain(&self) -> Result<PathBuf> {
        self.cargo(None)?.run()?;
        Ok(self.binary())
    }

    /// Builds a binary by a fresh profile, and returns it. It must be one that runs on this machine.
    pub(super) fn trained(&self) -> Result<PathBuf> {
        let merger = self.merger()?;
        let counts = self.directory.join("training");
        self.cargo(Some(("generate", &counts)))?.env("SHARDLOOM_TRAINING", "1").run()?;
        if counts.exists() {
            fs::remove_dir_all(&counts).with_context(|| counts.display().to_string())?;
        }
        training::run(&self.binary()).context("the training has failed; --no-training builds without it")?;
        let merged = self.directory.join("training.profdata");
        step::program(merger, ["merge".as_ref(), "-o".as_ref(), merged.as_os_str(), counts.as_os_str()])
            .run()?;
        // cargo goes by the name of a profile, not by what is in it.
        let profile = counts.join(digest(&fs::read(&merged)?)).with_extension("profdata");
        fs::rename(&merged, &profile).with_context(|| profile.display().to_string())?;
        self.cargo(Some(("use", &profile)))?.run()?;
        Ok(self.binary())
    }

    /// The program that makes a profile of counts. It must be that of the compiler's own LLVM.
    fn merger(&self) -> Result<PathBuf> {
        let merger = library(&self.target)?.with_file_name("bin/llvm-profdata");
        ensure!(
            merger.exists() || succeeds(Command::new("rustup").args(["component", "add", "llvm-tools"])),
            "the training needs llvm-profdata: run `rustup component add llvm-tools`, or give --no-training"
        );
        Ok(merger)
    }

    /// `profile` is what the compiler is to do about one, and where.
    fn cargo(&self, profile: Option<(&str, &Path)>) -> Result<Step> {
        // With a target named, the flags leave build scripts alone.
        let words = ["build", "--release", "--locked", "--bin", "shardloom", "--target", &self.target];
        let mut build = step::cargo(words)
            .env("CARGO_TARGET_DIR", &self.directory)
            .env("RUSTC_WORKSPACE_WRAPPER", &self.linking)
            // Packages go without it.
            .env("CARGO_PROFILE_RELEASE_DEBUG", "false");
        if let Some((verb, path)) = profile {
            build = build.env("CARGO_ENCODED_RUSTFLAGS", format!("-Cprofile-{verb}={}", path.display()));
        }
        if self.architecture != Architecture::native()? {
            let linker = format!("CARGO_TARGET_{}_LINKER", self.target.to_uppercase().replace('-', "_"));
            build = build.env(&linker, self.architecture.tool("cc")?);
        }
        Ok(build)
    }

    fn binary(&self) -> PathBuf {
        self.directory.join(&self.target).join("release/shardloom")
    }
}

/// Where the standard library for a target is, if the toolchain has it.
fn library(target: &str) -> Result<PathBuf> {
    Ok(output(Command::new("rustc").args(["--print", "target-libdir", "--target", target]))?.into())
}
