//! Builds C guests: wit-bindgen generates the bindings, zig compiles, and wit-component creates the
//! component. Also runs the C tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use shardloom_harness::artefacts;
use wit_bindgen_core::Files;
use wit_component::ComponentEncoder;
use wit_parser::Resolve;

use crate::suite::Skips;
use crate::wasm_target::{repository, run, succeeds, tools};

/// The WIT world of C shard handlers.
pub(crate) const SHARD_HANDLER: &str = "shard-handler";
/// The WIT world of C shard functions.
pub(crate) const SHARD_FUNCTION: &str = "shard-function";
/// The WIT world of C `wasi:http` components.
pub(crate) const HTTP: &str = "http-proxy-placed";

/// The PyPI package of the C compiler.
const ZIG_PACKAGE: &str = "ziglang==0.17.0";

/// Compiles one source file to a component of `world`. Intermediate files go in `work`.
pub(crate) fn build(source: &Path, world: &str, flags: &[&str], work: &Path) -> Result<Vec<u8>> {
    fs::create_dir_all(work).with_context(|| work.display().to_string())?;
    let bindings = write_bindings(&repository().join("wit"), world, work)?;
    let core = work.join("core.wasm");
    let mut zig = Zig::find()?.command();
    zig.args([
        "cc",
        "-target",
        "wasm32-wasi",
        "-mexec-model=reactor",
        "-Os",
        "-s",
        "-Wall",
        "-Wextra",
        "-Werror",
    ]);
    zig.args(flags).arg("-I").arg(work).arg(source).args(bindings).arg("-o").arg(&core);
    run(&mut zig)?;
    let core = fs::read(&core).with_context(|| core.display().to_string())?;
    ComponentEncoder::default().validate(true).module(&core)?.encode()
}

/// Runs the tests of the SDK and its example.
pub(crate) fn test() -> Result<Skips> {
    let work = tempfile::tempdir().context("a directory for the bindings")?;
    if !has_sanitizers(work.path())? {
        return Ok(vec!["all tests: the C compiler has no address sanitizer".to_owned()]);
    }
    for world in [SHARD_HANDLER, HTTP] {
        write_bindings(&repository().join("wit"), world, work.path())?;
    }
    // Without a file, the script runs the SDK's tests.
    for file in [None, Some("examples/rate-limiter/limiter_test.c")] {
        let mut tests = Command::new(repository().join("sdk/c/test.sh"));
        tests.current_dir(repository()).args(file);
        run(tests.env("WIT_BINDINGS", work.path()).env("SHARDLOOM_BIN", artefacts::binary()?))?;
    }
    Ok(Skips::new())
}

/// Returns whether the compiler that `test.sh` uses can link a program with sanitizers.
fn has_sanitizers(work: &Path) -> Result<bool> {
    let source = work.join("empty.c");
    fs::write(&source, "int main(void) { return 0; }\n").with_context(|| source.display().to_string())?;
    let compile = "${CC:-cc} -fsanitize=address,undefined empty.c";
    Ok(succeeds(Command::new("sh").current_dir(work).args(["-c", compile])))
}

/// Writes the world's header, source and type section. Returns the files to compile and link.
///
/// If the world has a variant with more imports, that variant is generated under the original name. Unused
/// imports are dropped.
fn write_bindings(wit: &Path, world: &str, work: &Path) -> Result<Vec<PathBuf>> {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(wit).with_context(|| wit.display().to_string())?;
    let mut variant = ["sql-sending", "keyvalue"].into_iter().map(|suffix| format!("{world}-{suffix}"));
    let variant = variant.find(|name| resolve.packages[package].worlds.contains_key(name));
    let id = resolve.select_world(&[package], Some(variant.as_deref().unwrap_or(world)))?;
    let mut files = Files::default();
    let options =
        wit_bindgen_c::Opts { rename_world: Some(world.to_owned()), ..wit_bindgen_c::Opts::default() };
    options.build().generate(&mut resolve, id, &mut files)?;
    let mut link_inputs = Vec::new();
    for (name, bytes) in files.iter() {
        let path = work.join(name);
        fs::write(&path, bytes).with_context(|| path.display().to_string())?;
        if !name.ends_with(".h") {
            link_inputs.push(path);
        }
    }
    Ok(link_inputs)
}

/// The zig compiler, run through Python.
pub(crate) struct Zig {
    python: PathBuf,
    /// The package directory, if zig is not installed system-wide.
    package: Option<PathBuf>,
}

impl Zig {
    /// Finds zig, or installs it into the tools directory.
    pub(crate) fn find() -> Result<Zig> {
        let python = PathBuf::from("python3");
        let package = tools()?.join("zig");
        let candidates =
            [Zig { python: python.clone(), package: None }, Zig { python, package: Some(package) }];
        if let Some(zig) = candidates.iter().position(Zig::works) {
            let [shared_path, own_path] = candidates;
            return Ok(if zig == 0 { shared_path } else { own_path });
        }
        let [_, own_path] = candidates;
        own_path.fetch()?;
        if own_path.works() { Ok(own_path) } else { bail!("{ZIG_PACKAGE} was fetched, but does not run") }
    }

    fn fetch(&self) -> Result<()> {
        if !succeeds(Command::new(&self.python).args(["-m", "pip", "--version"])) {
            bail!("the C guests need Python's pip: install it, or run `cargo xtask test --install-packages`");
        }
        let target = self.package.as_ref().context("zig of our own has a place")?;
        eprintln!("fetching {ZIG_PACKAGE}, the C compiler for guests");
        let mut pip = Command::new(&self.python);
        pip.args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
            "--root-user-action=ignore",
        ]);
        run(pip.arg("--target").arg(target).arg(ZIG_PACKAGE).stdin(Stdio::null()))
    }

    fn works(&self) -> bool {
        succeeds(self.command().arg("version"))
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.python);
        command.args(["-m", "ziglang"]);
        if let Some(package) = &self.package {
            command.env("PYTHONPATH", package);
        }
        if let Ok(tools) = tools() {
            command.env("ZIG_GLOBAL_CACHE_DIR", tools.join("zig-cache"));
            command.env("ZIG_LOCAL_CACHE_DIR", tools.join("zig-cache"));
        }
        command
    }
}
