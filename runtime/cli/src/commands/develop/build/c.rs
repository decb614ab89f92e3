//! Builds C projects: wit-bindgen generates bindings, zig compiles them, and wit-component creates the
//! component.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use wasm_encoder::{Module, RawSection};
use wasmparser::{Parser, Payload};
use wit_bindgen_core::Files;
use wit_component::ComponentEncoder;
use wit_parser::Resolve;

use super::tool::{PYTHON_INSTALL_HINT, pip_install, run, succeeds, tool};
use super::{WIT, venv, wasi_stubs};
use crate::project::ProjectKind;

/// The WIT world for C shard handlers, and the name by which the SDK's headers refer to its bindings.
const SHARD_HANDLER: (&str, &str) = ("shard-handler-sql-sending", "shard-handler");

/// The WIT world for C `wasi:http` components, and the name of its bindings.
const HTTP: (&str, &str) = ("http-proxy-placed-keyvalue", "http-proxy-placed");

/// The name of the bindings of a placement world, by which the SDK's headers refer to them.
const PLACEMENT_BINDINGS: &str = "sl-wit";

/// The PyPI package of the C compiler that the SDK is tested with.
const COMPILER: &str = "ziglang==0.17.0";

pub(super) fn build(directory: &Path, out: &Path, kind: ProjectKind, is_http: bool) -> anyhow::Result<()> {
    let (world, bindings) = match kind.placement_world() {
        Some(world) => (world, PLACEMENT_BINDINGS),
        None if is_http => HTTP,
        None => SHARD_HANDLER,
    };
    let work = tempfile::tempdir().context("cannot create a temporary build directory")?;
    let link_inputs = write_bindings(&directory.join(WIT), world, bindings, work.path())?;
    let core = work.path().join("core.wasm");
    let mut zig = find_compiler(directory)?;
    zig.args(["cc", "-target", "wasm32-wasi", "-mexec-model=reactor", "-std=c11", "-Os", "-g"]);
    zig.args(["-Wall", "-Wextra", "-I", ".", "-I"]).arg(work.path());
    run(zig.args(sources(directory)?).args(link_inputs).arg("-o").arg(&core))?;
    let core = std::fs::read(&core).context("cannot read the module built by zig")?;
    let core = strip_debug_info(&core)?;
    let mut encoder = ComponentEncoder::default();
    encoder.validate(true).module(&core)?;
    if kind != ProjectKind::Workload {
        encoder.adapter(wasi_stubs::MODULE, &wasi_stubs::adapter(&core)?)?;
    }
    std::fs::write(out, encoder.encode()?).with_context(|| out.display().to_string())
}

/// Strips debug sections but keeps function names, which the log uses to show where a guest trapped. zig's
/// linker can only strip both or neither.
fn strip_debug_info(module: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut stripped_module = Module::new();
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload?;
        let is_debug =
            matches!(&payload, Payload::CustomSection(custom) if custom.name().starts_with(".debug"));
        if let (Some((id, range)), false) = (payload.as_section(), is_debug) {
            stripped_module
                .section(&RawSection { id, data: &module[range.start as usize..range.end as usize] });
        }
    }
    Ok(stripped_module.finish())
}

/// Environment variables that add this machine's headers and libraries, which other machines do not have.
const HOST_PATH_VARIABLES: [&str; 3] = ["CPATH", "C_INCLUDE_PATH", "LIBRARY_PATH"];

/// Finds zig, however it is installed. The project's own copy takes precedence over the system's.
fn find_compiler(directory: &Path) -> anyhow::Result<Command> {
    let zig = |program: &Path, arguments: &[&str]| {
        let mut command = tool(program, directory);
        for variable in HOST_PATH_VARIABLES {
            command.env_remove(variable);
        }
        command.args(arguments);
        command
    };
    let venvs: Vec<PathBuf> = venv::find(directory).map(std::path::absolute).collect::<Result<_, _>>()?;
    let by_python = ["-m", "ziglang"];
    let mut candidates: Vec<(PathBuf, &[&str])> =
        venvs.iter().map(|venv| (venv::python(venv), &by_python[..])).collect();
    candidates.extend([("zig".into(), &[][..]), ("python3".into(), &by_python[..])]);
    if let Some((program, arguments)) =
        candidates.iter().find(|(program, arguments)| succeeds(zig(program, arguments).arg("version")))
    {
        return Ok(zig(program, arguments));
    }
    let install = pip_install(directory, COMPILER);
    if !succeeds(tool("python3", directory).arg("--version")) {
        bail!(
            "zig not found, and Python is not available to install it; install {PYTHON_INSTALL_HINT}, then run `{install}`"
        );
    }
    bail!("zig not found; install it with `{install}`")
}

fn sources(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut sources = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let name = PathBuf::from(entry?.file_name());
        if name.extension().is_some_and(|extension| extension == "c") {
            sources.push(name);
        }
    }
    if sources.is_empty() {
        bail!("no C source files found; add one, such as handler.c");
    }
    sources.sort();
    Ok(sources)
}

/// Writes the header, source and type section for `world`, under the name `bindings`. Returns the files to
/// compile and link. Unused imports are dropped.
fn write_bindings(wit: &Path, world: &str, bindings: &str, work: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(wit).with_context(|| wit.display().to_string())?;
    let id = resolve.select_world(&[package], Some(world))?;
    let mut files = Files::default();
    let options =
        wit_bindgen_c::Opts { rename_world: Some(bindings.to_owned()), ..wit_bindgen_c::Opts::default() };
    options.build().generate(&mut resolve, id, &mut files)?;
    let mut link_inputs = Vec::new();
    for (name, bytes) in files.iter() {
        let path = work.join(name);
        std::fs::write(&path, bytes).with_context(|| path.display().to_string())?;
        if !name.ends_with(".h") {
            link_inputs.push(path);
        }
    }
    Ok(link_inputs)
}
