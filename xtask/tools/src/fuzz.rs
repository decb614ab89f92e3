//! `cargo xtask fuzz`: runs the targets of `tests/fuzz` under libFuzzer.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use xtask::step;
use xtask::wasm_target::{host_triple, repository};

/// The names in `shardloom_fuzz::TARGETS`.
const TARGETS: [&str; 4] = ["log-segment", "peer-frame", "batch", "backup-file"];

/// The coverage instrumentation of cargo-fuzz. The parsers are safe Rust, so no sanitizer is needed.
const RUSTFLAGS: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

/// An input that takes 10 seconds, or allocates 256 MiB at once, is a finding.
const LIMITS: [&str; 2] = ["-timeout=10", "-malloc_limit_mb=256"];

/// Fuzz the parsers of log segments, peer frames, batches and backup files. Needs a C++ compiler.
#[derive(Args)]
pub(crate) struct Fuzz {
    /// The targets to run.
    #[arg(value_parser = TARGETS, default_values = TARGETS)]
    targets: Vec<String>,
    /// How long to run each target.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
}

impl Fuzz {
    pub(crate) fn run(self) -> Result<()> {
        let work = repository().join("target/fuzz");
        let driver = build(&work)?;
        for target in &self.targets {
            let corpus = work.join("corpus").join(target);
            fs::create_dir_all(&corpus)?;
            let options = [
                format!("-max_total_time={}", self.seconds),
                format!("-artifact_prefix={}-", work.join(target).display()),
                corpus.display().to_string(),
            ];
            let mut fuzzer = step::program(&driver, LIMITS.map(str::to_owned).iter().chain(&options));
            // The log target syncs files, which is free in memory.
            if Path::new("/dev/shm").is_dir() {
                fuzzer = fuzzer.env("TMPDIR", "/dev/shm");
            }
            fuzzer.env("FUZZ_TARGET", target).env("FUZZ_CORPUS", &corpus).run().with_context(|| {
                format!("repeat a finding with FUZZ_TARGET={target} {} FILE", driver.display())
            })?;
        }
        Ok(())
    }
}

fn build(work: &Path) -> Result<PathBuf> {
    let driver = repository().join("tests/fuzz/driver");
    // The driver gets the product's versions of all shared dependencies.
    fs::copy(repository().join("Cargo.lock"), driver.join("Cargo.lock"))?;
    // With an explicit target, build scripts are not instrumented.
    let host = host_triple(Path::new("rustc"))?;
    let build = step::cargo(["build", "--target", &host]).directory(&driver);
    build.env("RUSTFLAGS", RUSTFLAGS).env("CARGO_TARGET_DIR", work).run()?;
    Ok(work.join(host).join("debug/fuzz-driver"))
}
