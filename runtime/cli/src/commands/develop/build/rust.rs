//! Builds Rust projects with cargo, for whichever WebAssembly target is installed.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use serde::Deserialize;

use super::tool::{succeeds, tool};
use crate::output;
use crate::project::ProjectKind;

/// The targets that can produce components, in order of preference. Only the first has a standard library
/// that can print.
const TARGETS: [&str; 2] = ["wasm32-wasip2", "wasm32-unknown-unknown"];

/// The fields of a cargo message that locate the component.
#[derive(Deserialize)]
struct CargoMessage {
    reason: String,
    #[serde(default)]
    filenames: Vec<PathBuf>,
}

pub(super) fn build(directory: &Path, out: &Path, kind: ProjectKind) -> anyhow::Result<()> {
    if !succeeds(tool("cargo", directory).arg("--version")) {
        bail!(
            "cargo not found; install Rust with rustup (https://rustup.rs): `curl -sSf \
             https://sh.rustup.rs | sh`"
        );
    }
    let is_workload = kind == ProjectKind::Workload;
    // The standard library of the WASI target has imports, which only a workload may have.
    let targets = if is_workload { &TARGETS[..] } else { &TARGETS[1..] };
    let Some(target) = targets.iter().copied().find(|target| has_std(directory, target)) else {
        bail!("no Rust WebAssembly target for a {kind} is installed; run `rustup target add {}`", targets[0]);
    };
    let mut cargo = tool("cargo", directory);
    cargo.args(["build", "--release", "--message-format=json-render-diagnostics", "--target", target]);
    // The stack is placed first in memory, so that an overflow traps. Guests need little stack.
    let mut flags = vec!["-Clink-arg=-zstack-size=65536".to_owned()];
    if target == TARGETS[1] {
        if is_workload {
            output::print_stderr(format!(
                "{target} has no standard output; to see the handler's output in `shardloom logs`, run \
                 `rustup target add {}` and rebuild",
                TARGETS[0]
            ));
        }
        flags.extend(component_linker(directory)?);
    }
    cargo.env_remove("RUSTFLAGS").env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"));
    let cargo_output = cargo.stderr(Stdio::inherit()).output().context("cannot start cargo")?;
    if !cargo_output.status.success() {
        bail!("cargo failed with {}", cargo_output.status);
    }
    let messages = String::from_utf8_lossy(&cargo_output.stdout);
    let artefacts = messages.lines().filter_map(|line| serde_json::from_str::<CargoMessage>(line).ok());
    let mut files = artefacts
        .filter(|message| message.reason == "compiler-artifact")
        .flat_map(|message| message.filenames);
    // Cargo reports the package's own artifact last.
    let component = files.rfind(|file| file.extension().is_some_and(|extension| extension == "wasm"));
    let component = component.context(
        "cargo did not produce a component; set crate-type = [\"cdylib\"] under [lib] in Cargo.toml",
    )?;
    std::fs::copy(&component, out).with_context(|| out.display().to_string())?;
    Ok(())
}

fn has_std(directory: &Path, target: &str) -> bool {
    let Some(lib_dir) =
        stdout_of(tool("rustc", directory).args(["--print", "target-libdir", "--target", target]))
    else {
        return false;
    };
    let Ok(entries) = std::fs::read_dir(lib_dir) else { return false };
    entries.flatten().any(|entry| entry.file_name().to_string_lossy().starts_with("libcore-"))
}

/// Returns the flags that select the component linker, which ships with the compiler but is not this target's
/// default.
fn component_linker(directory: &Path) -> anyhow::Result<[String; 2]> {
    let sysroot = stdout_of(tool("rustc", directory).args(["--print", "sysroot"]))
        .context("`rustc --print sysroot` failed")?;
    let host = stdout_of(tool("rustc", directory).args(["--print", "host-tuple"]))
        .context("`rustc --print host-tuple` failed")?;
    let linkers = Path::new(&sysroot).join("lib/rustlib").join(host).join("bin");
    let linker = linkers.join("wasm-component-ld");
    if !linker.exists() {
        bail!("{} not found; run `rustup target add {}`", linker.display(), TARGETS[0]);
    }
    Ok([
        format!("-Clinker={}", linker.display()),
        format!("-Clink-arg=--wasm-ld-path={}", linkers.join("gcc-ld/wasm-ld").display()),
    ])
}

fn stdout_of(command: &mut Command) -> Option<String> {
    let result = command.output().ok().filter(|result| result.status.success())?;
    Some(String::from_utf8(result.stdout).ok()?.trim().to_owned())
}
