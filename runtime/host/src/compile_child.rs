//! The compiler process. It reads a component from stdin and writes the compiled code to stdout.
//!
//! Untrusted components are compiled only here. The process sets its own address space and CPU time limits
//! before it reads the component. The parent (`compile`) limits wall time and output size.
//!
//! ```text
//! in:  length (4 bytes, little endian) | CompileJob (postcard) | component
//! out: length (4 bytes, little endian) | CompileResponse (postcard) | code | new cached functions
//! ```

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use bytes::Bytes;
use rustix::process::{Resource, Rlimit, nice, setrlimit};
use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::{Digest, checksum};
use shardloom_protocol::workload::WorkloadSpec;
use wasmtime::CacheStore;

use crate::artifacts::Artifacts;
use crate::async_handler::memory_exports;
use crate::declared::DeclaredSettings;
use crate::engine::{EngineKind, fingerprint};
use crate::function_cache::FunctionCache;
use crate::memory_image::{ImageLocation, SplitComponent};
use crate::outline::{Outline, outline};
use crate::rejection::ComponentRejection;
use crate::sql;
use crate::world::World;
use crate::world::imports_wasi_0_3;

/// The header that the child receives before the component.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CompileJob {
    pub(crate) memory_bytes: u64,
    pub(crate) cpu_s: u64,
    pub(crate) component_bytes: u64,
    /// Function cache files to reuse. They are in the host's component directory.
    pub(crate) functions: Vec<PathBuf>,
}

/// The header that the child sends before the compiled code.
pub(crate) type CompileResponse = Result<CompiledInfo, ComponentRejection>;

/// Describes a successfully compiled component.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CompiledInfo {
    /// `None` for the embedded SQLite, which is a core module.
    pub(crate) world: Option<World>,
    pub(crate) engine: EngineKind,
    pub(crate) imports: Vec<String>,
    pub(crate) code_bytes: u64,
    pub(crate) functions_bytes: u64,
}

/// The result of compiling a component.
#[derive(Debug, Clone)]
pub(crate) struct CompileOutput {
    pub(crate) info: CompiledInfo,
    pub(crate) code: Bytes,
    /// Newly compiled functions, in the format that [`FunctionCache::read`] expects. May be empty.
    pub(crate) functions: Bytes,
}

/// Maximum size of a job or response header. Import names make up most of it.
pub(crate) const MESSAGE_BYTES_MAX: u32 = 1 << 20;

/// The nice value of the child, so that all other work on the machine comes first.
const NICENESS: i32 = 10;

/// The child writes no files, except in the training build of `cargo xtask package`, where it writes its
/// profile counters.
const FILE_BYTES_MAX: u64 = if option_env!("SHARDLOOM_TRAINING").is_some() { 1 << 30 } else { 0 };

/// Runs the compiler process to completion. Call this from the `main` of the program that
/// [`Compiler`](crate::Compiler) refers to.
pub fn compile_child_main() -> ExitCode {
    match serve(&mut io::stdin().lock(), &mut io::stdout().lock()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The parent reads stderr. If this write fails, there is nowhere else to report the error.
            let _ = writeln!(io::stderr(), "compiler process: {error}");
            ExitCode::FAILURE
        }
    }
}

fn serve(input: &mut impl Read, output: &mut impl Write) -> io::Result<()> {
    let job: CompileJob = read_message(input)?;
    apply_process_limits(&job)?;
    let mut component = Vec::new();
    input.take(job.component_bytes).read_to_end(&mut component)?;
    let (response, code, functions) = match compile(&component, &job.functions)? {
        Ok(output) => (Ok(output.info), output.code, output.functions),
        Err(rejection) => (Err(rejection), Bytes::new(), Bytes::new()),
    };
    output.write_all(&encode_message::<CompileResponse>(&response)?)?;
    output.write_all(&code)?;
    output.write_all(&functions)?;
    output.flush()
}

fn apply_process_limits(job: &CompileJob) -> io::Result<()> {
    // If the machine runs out of memory, the kernel should kill this process instead of the node. A failure
    // to set this is harmless.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let limits = [
        (Resource::As, job.memory_bytes, job.memory_bytes),
        // At the hard limit the process is killed, which would look like running out of memory.
        (Resource::Cpu, job.cpu_s, job.cpu_s + 1),
        (Resource::Core, 0, 0),
        (Resource::Fsize, FILE_BYTES_MAX, FILE_BYTES_MAX),
    ];
    for (resource, soft, hard) in limits {
        setrlimit(resource, Rlimit { current: Some(soft), maximum: Some(hard) })?;
    }
    nice(NICENESS)?;
    Ok(())
}

fn compile(
    component: &[u8],
    cache_files: &[PathBuf],
) -> io::Result<Result<CompileOutput, ComponentRejection>> {
    if component == sql::MODULE {
        return compile_sqlite().map(Ok).map_err(io::Error::other);
    }
    let outline = match outline(component) {
        Ok(outline) => outline,
        Err(rejection) => return Ok(Err(rejection)),
    };
    let digest = Digest::compute(component);
    let extended = may_need_checkpoints(component, &outline).then(|| memory_exports::with_exports(component));
    let component = extended.as_ref().and_then(Option::as_deref).unwrap_or(component);
    let functions = Arc::new(FunctionCache::read(cache_files));
    let directory = cache_files.first().and_then(|file| file.parent());
    let from_template = SplitComponent::new(component).and_then(|split| {
        let reused = directory.and_then(|directory| reuse_code(&split, &functions, directory));
        reused.or_else(|| compile_template(&split, digest, &outline, &functions))
    });
    let compiled = match from_template {
        Some(compiled) => Ok(compiled),
        None => precompile(component, &outline, &functions)?,
    };
    Ok(match compiled {
        Ok((engine, code)) => {
            let functions = functions.take_new();
            let compiled = CompiledInfo {
                world: Some(outline.world),
                engine,
                imports: outline.imports,
                code_bytes: code.len() as u64,
                functions_bytes: functions.len() as u64,
            };
            Ok(CompileOutput { info: compiled, code: code.into(), functions: functions.into() })
        }
        Err(error) => Err(ComponentRejection::Invalid(format!("{error:#}"))),
    })
}

/// Compiled code, and the engine that it is for.
type CompiledCode = (EngineKind, Vec<u8>);

/// Compiles a component for the fastest engine that accepts it. The inner error is the component's fault.
fn precompile(
    component: &[u8],
    outline: &Outline,
    functions: &Arc<FunctionCache>,
) -> io::Result<wasmtime::Result<CompiledCode>> {
    let compile_for = |kind: EngineKind| {
        let engine = kind.new_compiler_engine(Some(Arc::clone(functions))).map_err(io::Error::other)?;
        io::Result::Ok(engine.precompile_component(component).map(|code| (kind, code)))
    };
    match EngineKind::faster_for(outline).map(compile_for).transpose()? {
        Some(Ok(compiled)) => Ok(Ok(compiled)),
        Some(Err(_)) | None => compile_for(EngineKind::for_world(outline.world)),
    }
}

/// Compiles a component by way of its template, and records that for later ones. After a failure, compiling
/// the component itself gives the error with the right offsets.
fn compile_template(
    split: &SplitComponent<'_>,
    component: Digest,
    outline: &Outline,
    functions: &Arc<FunctionCache>,
) -> Option<CompiledCode> {
    let (engine, mut code) = precompile(&split.template()?, outline, functions).ok()?.ok()?;
    let offset = split.find_placeholder(&code)?;
    split.write_image(&mut code, offset);
    let location = ImageLocation { component, engine, code: checksum(&code), offset };
    functions.insert(split.key(), postcard::to_vec(&location).ok()?);
    Some((engine, code))
}

/// Derives a component's code from that of an earlier one with the same template.
fn reuse_code(
    split: &SplitComponent<'_>,
    functions: &FunctionCache,
    directory: &Path,
) -> Option<CompiledCode> {
    let location: ImageLocation = postcard::from_bytes(&functions.get(split.key())?).ok()?;
    let fingerprint = fingerprint(&location.engine.new_compiler_engine(None).ok()?);
    let (_, mut code) =
        Artifacts::for_reading(directory).read_code(&location.component, fingerprint).ok()??;
    if checksum(&code) != location.code {
        return None;
    }
    split.write_image(&mut code, location.offset);
    Some((location.engine, code))
}

/// Only the objects of a resident class that can wait keep unsaved changes in memory.
fn may_need_checkpoints(component: &[u8], outline: &Outline) -> bool {
    let mut spec = WorkloadSpec::default();
    if let Ok(settings) = DeclaredSettings::from_component(component) {
        settings.apply(&mut spec);
    }
    spec.resident && imports_wasi_0_3(&outline.imports)
}

fn compile_sqlite() -> wasmtime::Result<CompileOutput> {
    let engine = EngineKind::SQLITE;
    let code = engine.new_compiler_engine(None)?.precompile_module(sql::MODULE)?;
    let code_bytes = code.len() as u64;
    let info = CompiledInfo { world: None, engine, imports: Vec::new(), code_bytes, functions_bytes: 0 };
    Ok(CompileOutput { info, code: code.into(), functions: Bytes::new() })
}

/// Encodes a message with a length prefix.
pub(crate) fn encode_message<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    let body = postcard::to_vec(message).map_err(io::Error::other)?;
    let length = u32::try_from(body.len()).ok().filter(|length| *length <= MESSAGE_BYTES_MAX);
    let length = length.ok_or_else(|| io::Error::other("message too long"))?;
    Ok([&length.to_le_bytes()[..], &body].concat())
}

fn read_message<T: for<'de> Deserialize<'de>>(input: &mut impl Read) -> io::Result<T> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other("message too long"));
    }
    let mut body = vec![0; length as usize];
    input.read_exact(&mut body)?;
    postcard::from_bytes(&body).map_err(io::Error::other)
}
