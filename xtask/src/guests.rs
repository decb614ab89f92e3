//! Builds the guests, each to `target/guests/<name>.wasm`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::foreign_guest::FOREIGN_GUESTS;
use crate::guest_build::BuildStatus;
use crate::suite::Tier;
use crate::wasm_target::{self, TARGET, Toolchain, repository, run};
use crate::{c_guest, javascript_guest, parallel, python_guest};

/// The Rust guests, which are the members of the `guests/` workspace.
const RUST_GUESTS: [&str; 36] = [
    "bank",
    "by-busy-time",
    "by-range",
    "by-region",
    "by-state-size",
    "by-tenant",
    "by-workload",
    "closing",
    "counter",
    "drifting-pool-function",
    "faulty",
    "faulty-pool-function",
    "faulty-shard-function",
    "faulty-weigher",
    "favour-tenants",
    "gateway",
    "gateway-direct",
    "impure-shard-function",
    "kv",
    "kv-wasi",
    "linked",
    "live",
    "log",
    "needs-clock",
    "posted",
    "room",
    "scripted",
    "sql",
    "timed",
    "web-faulty",
    "web-grpc",
    "web-kv",
    "web-new",
    "web-session",
    "web-stream",
    "word-count",
];

/// Rust components that each have their own workspace, as a user's project would: the directory, the
/// component name, and the first tier whose tests need it.
const STANDALONE_GUESTS: [(&str, &str, Tier); 4] = [
    ("examples/inventory", "inventory", Tier::All),
    ("examples/url-shortener", "url-shortener", Tier::Quick),
    ("sdk/rust/conformance", "conformance-rust", Tier::All),
    ("sdk/rust/conformance-http", "conformance-http-rust", Tier::All),
];

/// The C guests: a directory with one source file of the same name, its WIT world, and additional zig flags.
const C_GUESTS: [(&str, &str, &[&str]); 4] = [
    ("by-geohash", c_guest::SHARD_FUNCTION, &[]),
    ("eager", c_guest::SHARD_HANDLER, &[]),
    ("echo", c_guest::SHARD_HANDLER, &[]),
    ("faulty-table", c_guest::SHARD_HANDLER, &["-mcpu=generic+reference_types"]),
];

/// The C examples: a directory in `examples/` and its source file.
const C_EXAMPLES: [(&str, &str); 1] = [("rate-limiter", "limiter.c")];

/// The Python examples: a directory in `examples/` and its module.
const PYTHON_EXAMPLES: [(&str, &str); 1] = [("leaderboard", "leaderboard.py")];

/// The JavaScript examples: a component's name and its module in `examples/`.
const JAVASCRIPT_EXAMPLES: [(&str, &str); 3] = [
    ("inboxes", "booking/inboxes/handler.ts"),
    ("rooms", "booking/rooms/handler.ts"),
    ("session-store", "session-store/sessions.js"),
];

/// A custom section: its ID, its size, the length of its name, its name and its contents.
const SHARD_SCOPE_SECTION: &[u8] = b"\0\x15\x0fshardloom-scopeshard";

/// Build the guests, to target/guests.
#[derive(clap::Args)]
pub(crate) struct Guests {}

impl Guests {
    pub(crate) fn run(self) -> Result<()> {
        for path in build_for(Tier::All, &wasm_target::ensure()?)? {
            println!("{}", path.display());
        }
        Ok(())
    }
}

/// Builds the guests that the tests of a tier need. Returns the paths of the components.
pub(crate) fn build_for(tier: Tier, toolchain: &Toolchain) -> Result<Vec<PathBuf>> {
    check_list()?;
    // Run both in parallel, because most of their steps use a single core.
    let (rust, other_guests) =
        parallel::join(|| build_rust_and_foreign(tier, toolchain), || build_other_languages(tier))?;
    Ok([rust, other_guests].concat())
}

fn build_rust_and_foreign(tier: Tier, toolchain: &Toolchain) -> Result<Vec<PathBuf>> {
    let mut guests = build_rust(toolchain)?;
    for (directory, name, first_tier) in STANDALONE_GUESTS {
        if first_tier <= tier {
            guests.extend(build_workspace(toolchain, &repository().join(directory), &[name])?);
        }
    }
    if tier < Tier::All {
        return Ok(guests);
    }
    let (_, components, build) = directories()?;
    for guest in &FOREIGN_GUESTS {
        let name = guest.name;
        let component = guest.build(toolchain, &build.join("foreign").join(name));
        guests.push(install(&components, name, &component.with_context(|| format!("building {name}"))?)?);
    }
    Ok(guests)
}

fn build_other_languages(tier: Tier) -> Result<Vec<PathBuf>> {
    let mut guests = Vec::new();
    let (sources, components, build) = directories()?;
    for (name, world, flags) in C_GUESTS {
        let source = sources.join(name).join(format!("{name}.c"));
        let component = c_guest::build(&source, world, flags, &build.join("c").join(name))
            .with_context(|| format!("building the C guest {name}"))?;
        guests.push(install(&components, name, &component)?);
    }
    let include = repository().join("sdk/c").display().to_string();
    for (name, source) in C_EXAMPLES {
        let source = repository().join("examples").join(name).join(source);
        let work = build.join("c").join(name);
        let component = c_guest::build(&source, c_guest::SHARD_HANDLER, &["-I", &include], &work)
            .with_context(|| format!("building examples/{name}"))?;
        guests.push(install(&components, name, &component)?);
    }
    if tier < Tier::All {
        return Ok(guests);
    }
    for (name, module) in PYTHON_EXAMPLES {
        let module = repository().join("examples").join(name).join(module);
        let out = components.join(format!("{name}.wasm"));
        guests.extend(build_example(name, out, |out| python_guest::build(&module, out))?);
    }
    for (name, module) in JAVASCRIPT_EXAMPLES {
        let module = repository().join("examples").join(module);
        let out = components.join(format!("{name}.wasm"));
        guests.extend(build_example(name, out, |out| javascript_guest::build(&module, out))?);
    }
    Ok(guests)
}

/// Builds an example. If its language's tools are missing, prints a notice and returns `None`.
fn build_example(
    name: &str,
    out: PathBuf,
    build: impl FnOnce(&Path) -> Result<BuildStatus>,
) -> Result<Option<PathBuf>> {
    match build(&out).with_context(|| format!("building the example {name}"))? {
        BuildStatus::Component => Ok(Some(out)),
        BuildStatus::Missing(reason) => {
            eprintln!("the example {name} is left out: {reason}");
            Ok(None)
        }
    }
}

/// Builds the members of the `guests/` workspace. Returns the paths of the components.
pub fn build_rust(toolchain: &Toolchain) -> Result<Vec<PathBuf>> {
    build_workspace(toolchain, &repository().join("guests"), &RUST_GUESTS)
}

/// Builds one member of the `guests/` workspace.
pub(crate) fn build_one(toolchain: &Toolchain, name: &str) -> Result<()> {
    build_workspace(toolchain, &repository().join("guests").join(name), &[name]).map(drop)
}

/// Builds the Cargo workspace or package in `sources`, and installs the components with these names.
pub(crate) fn build_workspace(toolchain: &Toolchain, sources: &Path, names: &[&str]) -> Result<Vec<PathBuf>> {
    let (_, components, build) = directories()?;
    let mut cargo = toolchain.cargo();
    cargo.current_dir(sources).args(["build", "--release", "--locked", "--target", TARGET, "--target-dir"]);
    run(cargo.arg(&build)).with_context(|| format!("building {}", sources.display()))?;
    let mut guests = Vec::new();
    for name in names {
        let file = build.join(TARGET).join("release").join(format!("{}.wasm", name.replace('-', "_")));
        let bytes = fs::read(&file).with_context(|| file.display().to_string())?;
        guests.push(install(&components, name, &bytes)?);
    }
    Ok(guests)
}

/// Returns the source, output and build directories.
fn directories() -> Result<(PathBuf, PathBuf, PathBuf)> {
    let sources = repository().join("guests");
    let components = repository().join("target/guests");
    let build = repository().join("target/guests-build");
    fs::create_dir_all(&components).with_context(|| components.display().to_string())?;
    Ok((sources, components, build))
}

/// Fails if a guest directory is not listed, because it would never be built or tested.
fn check_list() -> Result<()> {
    let directory = repository().join("guests");
    for entry in fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_known =
            RUST_GUESTS.contains(&name.as_str()) || C_GUESTS.iter().any(|(guest, _, _)| *guest == name);
        if entry.file_type()?.is_dir() && !is_known && name != "target" {
            bail!("guests/{name} is not in the lists of xtask/src/guests.rs");
        }
    }
    Ok(())
}

/// Writes a component atomically, unless the file already has the same contents. The guests are written for
/// shard scope, so this records it, as `shardloom build` would for such a project.
fn install(directory: &Path, name: &str, bytes: &[u8]) -> Result<PathBuf> {
    let bytes = [bytes, SHARD_SCOPE_SECTION].concat();
    let path = directory.join(format!("{name}.wasm"));
    if fs::read(&path).is_ok_and(|existing| existing == bytes) {
        return Ok(path);
    }
    let part = directory.join(format!("{name}.part"));
    fs::write(&part, bytes)
        .and_then(|()| fs::rename(&part, &path))
        .with_context(|| path.display().to_string())?;
    Ok(path)
}
