//! `cargo xtask engine`: builds the JavaScript engine and its linker, which the JavaScript SDK ships.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::c_guest::Zig;
use crate::crate_source;
use crate::wasm_target::{self, TARGET, repository, run};

/// The version of the `rquickjs-sys` crate, which contains quickjs-ng 0.18 and a C library.
const CRATE_VERSION: &str = "0.15.0";
const SOURCES: &str = "sdk/engine";
const OUTPUTS: &str = "sdk/javascript/engine";

/// The package, the profile and the file of each module.
const MODULES: [(&str, &str, &str); 2] =
    [("shardloom-engine", "release", "quickjs.bin"), ("shardloom-engine-linker", "small", "linker.bin")];

/// The crate brings its own headers, and selects dispatch by `switch`, which is faster in WebAssembly.
/// Comparisons are predicted better than jump tables, and most loops are too short to unroll.
const C_FLAGS: &str = "-target wasm32-wasi -nostdlibinc -mcpu=generic+simd128 -g0 -w -fno-stack-protector \
                       -fno-sanitize=undefined -ffunction-sections -fdata-sections -fno-jump-tables \
                       -fno-unroll-loops -fno-vectorize -fno-slp-vectorize";

/// Build the JavaScript engine from QuickJS in the rquickjs-sys crate.
#[derive(Args)]
pub(crate) struct Engine {
    /// Fail if the result differs from the committed modules, instead of replacing them.
    #[arg(long)]
    check: bool,
}

impl Engine {
    pub(crate) fn run(self) -> Result<()> {
        patch_quickjs()?;
        for (package, profile, file) in MODULES {
            run(cargo("build", "-O2")?.args(["--package", package, "--profile", profile]))?;
            let name = format!("{}.wasm", package.replace('-', "_"));
            let module = fs::read(target_directory().join(TARGET).join(profile).join(name))?;
            let path = repository().join(OUTPUTS).join(file);
            if self.check {
                ensure!(fs::read(&path)? == module, "{OUTPUTS}/{file} is outdated: run `cargo xtask engine`");
            } else {
                fs::write(&path, &module).with_context(|| path.display().to_string())?;
            }
            println!("{OUTPUTS}/{file} is up to date: {} bytes", module.len());
        }
        Ok(())
    }
}

/// Checks the formatting and the lints of the engine's Rust sources.
pub(crate) fn lint() -> Result<()> {
    patch_quickjs()?;
    run(Command::new("cargo").args(["fmt", "--check"]).current_dir(repository().join(SOURCES)))?;
    run(cargo("clippy", "-O0")?.args(["--", "-D", "warnings"]))
}

fn target_directory() -> PathBuf {
    repository().join(SOURCES).join("target")
}

/// Copies the crate to where the engine's manifest expects it, and applies the patches in order.
fn patch_quickjs() -> Result<()> {
    let entries = fs::read_dir(repository().join(SOURCES).join("patches"))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    let patches = paths.iter().map(fs::read_to_string).collect::<Result<String, _>>()?;
    let copy = target_directory().join("rquickjs-sys");
    let (stamp_file, stamp) = (copy.join("applied"), format!("{CRATE_VERSION}\n{patches}"));
    if fs::read_to_string(&stamp_file).is_ok_and(|applied| applied == stamp) {
        return Ok(());
    }
    // The crate's build script does not watch its C sources, so everything built from them must go too.
    if target_directory().exists() {
        fs::remove_dir_all(target_directory())?;
    }
    fs::create_dir_all(target_directory())?;
    run(Command::new("cp").arg("-R").arg(crate_source::download("rquickjs-sys", CRATE_VERSION)?).arg(&copy))?;
    let mut git = Command::new("git");
    // Inside a repository, git would resolve the patches' paths from its root.
    run(git.arg("apply").args(paths).current_dir(&copy).env("GIT_CEILING_DIRECTORIES", target_directory()))?;
    Ok(fs::write(stamp_file, stamp)?)
}

fn cargo(subcommand: &str, c_optimization: &str) -> Result<Command> {
    wasm_target::ensure()?;
    let zig = Zig::find()?.command();
    let words = [zig.get_program()].into_iter().chain(zig.get_args());
    let zig_words = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
    let cargo_home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo_home = cargo_home.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let registries = fs::read_dir(cargo_home.context("cannot find cargo's home")?.join("registry/src"))?;
    // Panic messages name their files, which must not depend on this machine.
    let flags = registries.map(|registry| Ok(format!("--remap-path-prefix={}=", registry?.path().display())));

    let mut cargo = Command::new("cargo");
    cargo.current_dir(repository().join(SOURCES)).args([subcommand, "--locked", "--target", TARGET]);
    cargo.envs(zig.get_envs().filter_map(|(name, value)| Some((name, value?))));
    cargo.env("CARGO_TARGET_DIR", target_directory());
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.collect::<Result<Vec<_>>>()?.join("\u{1f}"));
    cargo.env("TARGET_CC", format!("{zig_words} cc")).env("TARGET_AR", format!("{zig_words} ar"));
    cargo.env("CRATE_CC_NO_DEFAULTS", "1").env("TARGET_CFLAGS", format!("{C_FLAGS} {c_optimization}"));
    Ok(cargo)
}
