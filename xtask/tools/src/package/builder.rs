//! Builds the static binary for packages, with profile-guided optimisation.
//!
//! The binary is built twice. The first build is instrumented and runs the [training
//! workload](super::training). The compiler uses that profile to keep the code of a call together, so that
//! more of it stays in the CPU caches.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;
use xtask::step::{self, CommandStep};
use xtask::wasm_target::{output, succeeds};

use super::binary::Architecture;
use super::image::digest;
use super::training;

/// A C source that stops the static binary from loading the host's libraries for name resolution.
const RESOLVER: &str = "xtask/package/resolver.c";

/// Builds binaries for one architecture.
pub(crate) struct BinaryBuilder {
    architecture: Architecture,
    /// The Rust target triple.
    target: String,
    /// Cargo's target directory.
    directory: PathBuf,
    /// The object file of [`RESOLVER`].
    resolver: PathBuf,
}

impl BinaryBuilder {
    pub(super) fn new(architecture: Architecture) -> Result<BinaryBuilder> {
        let machine = architecture.machine();
        let (compiler, target) = (architecture.tool("cc")?, format!("{machine}-unknown-linux-gnu"));
        ensure!(
            target_libdir(&target)?.exists() && succeeds(Command::new(&compiler).arg("--version")),
            "this toolchain does not build for {}: run `rustup target add {target}`, and install {compiler} \
             (Debian's gcc-{}-linux-gnu)",
            architecture.name(),
            machine.replace('_', "-"),
        );
        let directory = artefacts::workspace().join("target");
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let resolver = directory.join(format!("resolver-{machine}.o"));
        step::program(&compiler, ["-c", "-O2", RESOLVER, "-o", &resolver.display().to_string()]).run()?;
        Ok(BinaryBuilder { architecture, target, directory, resolver })
    }

    pub(crate) fn native() -> Result<BinaryBuilder> {
        Self::new(Architecture::native()?)
    }

    /// Builds a binary without a profile, and returns its path.
    pub(crate) fn build_plain(&self) -> Result<PathBuf> {
        let target = self.foreign_target()?;
        self.cargo(target, None)?.run()?;
        Ok(self.binary(target))
    }

    /// Builds an instrumented binary, trains it, and returns the path of its profile. The binary must be able
    /// to run on this machine.
    pub(super) fn train(&self) -> Result<PathBuf> {
        let merger = self.find_profdata()?;
        let counts = self.training_directory();
        // With an explicit target, the flags of a profile do not apply to build scripts.
        let target = Some(self.target.as_str());
        self.cargo(target, Some(("generate", &counts)))?.env("SHARDLOOM_TRAINING", "1").run()?;
        if counts.exists() {
            fs::remove_dir_all(&counts).with_context(|| counts.display().to_string())?;
        }
        training::run(&self.binary(target))
            .context("the training has failed; --no-training builds without it")?;
        let profile = self.directory.join("training.profdata");
        step::program(merger, ["merge".as_ref(), "-o".as_ref(), profile.as_os_str(), counts.as_os_str()])
            .run()?;
        Ok(profile)
    }

    /// Builds a binary with a profile from [`Self::train`], and returns its path.
    pub(super) fn build_with_profile(&self, profile: &Path) -> Result<PathBuf> {
        let profile = name_by_digest(profile, &self.training_directory())?;
        let target = Some(self.target.as_str());
        self.cargo(target, Some(("use", &profile)))?.run()?;
        Ok(self.binary(target))
    }

    /// Returns the path of `llvm-profdata`, which must come from the compiler's own LLVM.
    fn find_profdata(&self) -> Result<PathBuf> {
        let merger = target_libdir(&self.target)?.with_file_name("bin/llvm-profdata");
        ensure!(
            merger.exists() || succeeds(Command::new("rustup").args(["component", "add", "llvm-tools"])),
            "the training needs llvm-profdata: run `rustup component add llvm-tools`, or give --no-training"
        );
        Ok(merger)
    }

    /// Returns the target triple, unless it is that of this machine.
    fn foreign_target(&self) -> Result<Option<&str>> {
        Ok((self.architecture != Architecture::native()?).then_some(&self.target))
    }

    /// Returns the build step. `profile` is the mode (`generate` or `use`) and the profile's path.
    fn cargo(&self, target: Option<&str>, profile: Option<(&str, &Path)>) -> Result<CommandStep> {
        let link_resolver = format!("-Clink-arg={}", self.resolver.display());
        let mut build = self.rustc(target, &["-Ctarget-feature=+crt-static", &link_resolver]);
        if let Some((verb, path)) = profile {
            build = build.env("CARGO_ENCODED_RUSTFLAGS", format!("-Cprofile-{verb}={}", path.display()));
        }
        if self.architecture != Architecture::native()? {
            let linker = format!("CARGO_TARGET_{}_LINKER", self.target.to_uppercase().replace('-', "_"));
            build = build.env(&linker, self.architecture.tool("cc")?);
        }
        Ok(build)
    }

    /// Returns a release build whose `flags` apply only to the binary's own crate.
    fn rustc(&self, target: Option<&str>, flags: &[&str]) -> CommandStep {
        let mut args = vec!["rustc", "--release", "--locked", "--package", "shardloom", "--bin", "shardloom"];
        if let Some(target) = target {
            args.extend(["--target", target]);
        }
        step::cargo([&args[..], &["--"], flags].concat())
            .env("CARGO_TARGET_DIR", &self.directory)
            // Packages do not include debug information.
            .env("CARGO_PROFILE_RELEASE_DEBUG", "false")
    }

    /// Returns the directory for the files of one training, which the next training clears.
    fn training_directory(&self) -> PathBuf {
        self.directory.join("training")
    }

    fn binary(&self, target: Option<&str>) -> PathBuf {
        self.directory.join(target.unwrap_or_default()).join("release/shardloom")
    }
}

/// Copies a profile into `directory` under the name of its digest, and returns the copy's path. Cargo tracks
/// a profile by its path and modification time, not its contents, so an existing copy is left untouched.
fn name_by_digest(profile: &Path, directory: &Path) -> Result<PathBuf> {
    let bytes = fs::read(profile).with_context(|| profile.display().to_string())?;
    let copy = directory.join(digest(&bytes)).with_extension("profdata");
    if fs::read(&copy).ok().as_ref() != Some(&bytes) {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        fs::write(&copy, bytes).with_context(|| copy.display().to_string())?;
    }
    Ok(copy)
}

/// Returns the directory of a target's standard library, which exists only if the target is installed.
fn target_libdir(target: &str) -> Result<PathBuf> {
    Ok(output(Command::new("rustc").args(["--print", "target-libdir", "--target", target]))?.into())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn profile_copy_changes_only_with_its_contents() {
        let root = tempfile::tempdir().unwrap();
        let copy_of = |contents: &str| {
            let profile = root.path().join("merged");
            fs::write(&profile, contents).unwrap();
            let copy = name_by_digest(&profile, &root.path().join("training")).unwrap();
            assert_eq!(fs::read_to_string(&copy).unwrap(), contents);
            copy
        };
        let copy = copy_of("first");
        fs::File::open(&copy).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(copy_of("first"), copy);
        assert_eq!(copy.metadata().unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
        assert_ne!(copy_of("second"), copy);

        // An interrupted run can leave a partial copy.
        fs::write(&copy, "fir").unwrap();
        assert_eq!(copy_of("first"), copy);
    }
}
