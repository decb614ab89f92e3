//! Host-wide options: the component directory, stack sizes and the compiler process.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of a host.
#[derive(Debug, Clone)]
pub struct HostOptions {
    /// The directory for components and their compiled code. It is created with mode 0700 if it does not
    /// exist.
    pub directory: PathBuf,
    pub compiler: Compiler,
    /// The limits of one compilation.
    pub compile: CompileLimits,
    /// The guest stack size, which is the same for all guests.
    pub stack_bytes: usize,
    /// The interval at which a running guest yields its thread.
    pub tick: Duration,
    /// Fuel for one call of a shard function. One unit is about one WebAssembly instruction, and a guest uses
    /// a few hundred million per second.
    pub shard_function_fuel: u64,
    /// Fuel for creating an instance of a shard function, which includes starting its language's runtime.
    pub shard_function_start_fuel: u64,
    /// Warm instances retained per shard function. Additional concurrent callers create their own.
    pub shard_function_instances: usize,
    /// Fuel for one run of a weigher. A run with a large input gets more.
    pub weigher_fuel: u64,
}

/// The program that compiles components in a separate process. It must call
/// [`compile_child_main`](crate::compile_child_main).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Compiler {
    pub executable: PathBuf,
    pub arguments: Vec<OsString>,
}

impl Compiler {
    /// The hidden first argument that makes the node binary run as the compiler process.
    pub const ARGUMENT: &str = "__compile";

    /// Returns the running executable with [`Compiler::ARGUMENT`].
    pub fn current_exe() -> std::io::Result<Compiler> {
        // `/proc/self/exe` stays valid if an in-place upgrade replaces the file while the process runs.
        let link = PathBuf::from("/proc/self/exe");
        let executable = if link.exists() { link } else { std::env::current_exe()? };
        Ok(Compiler { executable, arguments: vec![Compiler::ARGUMENT.into()] })
    }
}

/// The resource limits of one compilation. They cap the cost of a hostile component.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CompileLimits {
    /// Size of the component.
    pub component_bytes: u64,
    /// Size of the compiled code that is read from the child.
    pub output_bytes: u64,
    /// Size of the child's address space.
    pub memory_bytes: u64,
    /// Combined resident memory of the child and this process. Above this, the child is killed before the
    /// kernel's OOM killer steps in.
    pub combined_memory_bytes: u64,
    /// CPU time of the child across all threads, in seconds.
    pub cpu_s: u64,
    /// Wall time, regardless of machine load.
    pub timeout: Duration,
    /// Number of concurrent compilations. Further compilations wait.
    pub concurrency: usize,
}

impl Default for CompileLimits {
    fn default() -> CompileLimits {
        CompileLimits {
            // The largest known components embed a Python interpreter. They are 18 MB and compile to 35 MB.
            // These limits allow several times that.
            component_bytes: 64 << 20,
            output_bytes: 128 << 20,
            memory_bytes: 2 << 30,
            combined_memory_bytes: u64::MAX,
            cpu_s: 120,
            // The child runs at low priority, so it may take several times as long on a busy machine.
            timeout: Duration::from_secs(180),
            concurrency: 1,
        }
    }
}

impl HostOptions {
    /// Returns the default options for the given component directory and compiler.
    pub fn new(directory: impl Into<PathBuf>, compiler: Compiler) -> HostOptions {
        HostOptions {
            directory: directory.into(),
            compiler,
            compile: CompileLimits::default(),
            // QuickJS needs most of a kilobyte per frame. Only the pages that a guest touches take memory.
            stack_bytes: 3 << 20,
            tick: Duration::from_millis(2),
            // At most about 10 ms, on the thread that routes the call.
            shard_function_fuel: 5_000_000,
            // At most about 100 ms. A Go component initializes all of its packages at this point.
            shard_function_start_fuel: 50_000_000,
            // One for each thread that can route a call, because creating an interpreter takes milliseconds.
            shard_function_instances: std::thread::available_parallelism().map_or(1, usize::from).max(4),
            // At most a few seconds. Weighing 10,000 shards usually takes about a millisecond.
            weigher_fuel: 2_000_000_000,
        }
    }
}
