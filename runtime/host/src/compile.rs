//! The parent side of compilation: spawns the compiler process, sends it the component, enforces its limits
//! and reads the result.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{PathBuf, absolute};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom_protocol::digest::Digest;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::sync::Semaphore;

use crate::compile_child::{CompileJob, CompileOutput, CompileResponse, MESSAGE_BYTES_MAX, encode_message};
use crate::compile_once::{self, SharedOutput};
use crate::function_cache::BYTES_MAX;
use crate::options::{CompileLimits, Compiler};
use crate::rejection::ComponentRejection;
use crate::resident_memory::memory_exceeded;
use crate::scheduler::parallelism;

/// Maximum compiler threads. Each thread holds the intermediate code of one function in memory.
const THREADS_MAX: u64 = 8;
/// Bytes of the child's address space limit per thread. glibc reserves 64 MiB for each thread's arena, and
/// twice that while it creates one; the rest is left for the compiler.
const ADDRESS_SPACE_PER_THREAD: u64 = 512 << 20;

/// Maximum bytes of the child's stderr to include in an error message.
const STDERR_BYTES_MAX: u64 = 4 << 10;

/// The signal for an exceeded CPU time limit. It has this number on every Linux architecture that wasmtime
/// supports.
const SIGXCPU: i32 = 24;
const SIGABRT: i32 = 6;
const SIGKILL: i32 = 9;

/// The reason why compilation failed.
#[derive(Debug, thiserror::Error)]
pub enum CompileError {
    /// The component is at fault.
    #[error(transparent)]
    Rejected(#[from] ComponentRejection),
    /// Compilation exceeded a resource limit.
    #[error("compiling the component required more than {0}")]
    Limit(String),
    /// The compiler exited without a valid result.
    #[error("the compiler exited without a valid result: {0}")]
    Crashed(String),
    /// The compiler process could not be spawned, or I/O with it failed.
    #[error("cannot run the compiler process")]
    Child(#[source] io::Error),
}

/// Spawns compiler processes, with a limit on concurrency.
#[derive(Debug)]
pub(crate) struct CompileRunner {
    compiler: Compiler,
    limits: CompileLimits,
    permits: Semaphore,
}

impl CompileRunner {
    pub(crate) fn new(compiler: Compiler, limits: CompileLimits) -> CompileRunner {
        let permits = Semaphore::new(limits.concurrency.max(1));
        CompileRunner { compiler, limits, permits }
    }

    /// Compiles a component in a child process, reusing the compiled functions in the `functions` files.
    /// Dropping the future kills the child, unless another host in this process is also waiting for it.
    pub(crate) async fn run(
        &self,
        digest: Digest,
        component: &[u8],
        functions: Vec<PathBuf>,
    ) -> Result<SharedOutput, CompileError> {
        let bytes = component.len() as u64;
        if bytes > self.limits.component_bytes {
            return Err(ComponentRejection::TooLarge { bytes, max: self.limits.component_bytes }.into());
        }
        let job = (digest, self.compiler.clone(), self.limits.clone());
        compile_once::deduplicate(job, async {
            self.run_with_permit(component, functions).await.map(Arc::new)
        })
        .await
    }

    async fn run_with_permit(
        &self,
        component: &[u8],
        functions: Vec<PathBuf>,
    ) -> Result<CompileOutput, CompileError> {
        let _permit =
            self.permits.acquire().await.map_err(|error| CompileError::Child(io::Error::other(error)))?;
        match tokio::time::timeout(self.limits.timeout, self.run_child(component, functions)).await {
            Ok(result) => result,
            Err(_) => Err(CompileError::Limit(format!(
                "{} (`timings.compile_ms`)",
                format_seconds(self.limits.timeout)
            ))),
        }
    }

    async fn run_child(
        &self,
        component: &[u8],
        functions: Vec<PathBuf>,
    ) -> Result<CompileOutput, CompileError> {
        // The child runs in `/`, so every path that it gets must be absolute.
        let executable = absolute(&self.compiler.executable).map_err(CompileError::Child)?;
        let functions =
            functions.iter().map(absolute).collect::<Result<_, _>>().map_err(CompileError::Child)?;
        let mut child = Command::new(executable)
            .args(&self.compiler.arguments)
            .env_clear()
            .env("RAYON_NUM_THREADS", compiler_threads(parallelism(), self.limits.memory_bytes).to_string())
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(CompileError::Child)?;
        let (Some(mut stdin), Some(stdout), Some(stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(CompileError::Child(io::Error::other("its standard streams are not connected")));
        };
        let job = encode_message(&CompileJob {
            memory_bytes: self.limits.memory_bytes,
            cpu_s: self.limits.cpu_s,
            component_bytes: component.len() as u64,
            functions,
        })
        .map_err(CompileError::Child)?;
        let write_input = async {
            // A child that dies early closes its end of the pipe. Its exit status is more informative than
            // the write error.
            let _ = stdin.write_all(&job).await;
            let _ = stdin.write_all(component).await;
            drop(stdin);
        };
        let output_max = self.limits.output_bytes + u64::from(MESSAGE_BYTES_MAX) + BYTES_MAX;
        let exchange = async {
            tokio::join!(write_input, read_all(stdout, output_max + 1), read_all(stderr, STDERR_BYTES_MAX))
        };
        let ((), output, stderr_text) = tokio::select! {
            exchange = exchange => exchange,
            () = memory_exceeded(child.id(), self.limits.combined_memory_bytes) => {
                let bytes = self.limits.combined_memory_bytes;
                return Err(CompileError::Limit(format!(
                    "the unused part of this node's {bytes} bytes of memory: give the node more memory"
                )));
            }
        };
        let output = output.map_err(CompileError::Child)?;
        if output.len() as u64 > output_max {
            return Err(CompileError::Limit(format!("{} bytes of compiled code", self.limits.output_bytes)));
        }
        let status = child.wait().await.map_err(CompileError::Child)?;
        if !status.success() {
            let stderr_text =
                stderr_text.map(|text| String::from_utf8_lossy(&text).trim().to_owned()).unwrap_or_default();
            return Err(self.classify_exit(status, &stderr_text));
        }
        decode_response(output)
    }

    fn classify_exit(&self, status: ExitStatus, stderr: &str) -> CompileError {
        let out_of_memory = stderr.contains("memory allocation") || stderr.contains("Cannot allocate memory");
        match status.signal() {
            Some(SIGXCPU) => CompileError::Limit(format!("{} s of CPU time", self.limits.cpu_s)),
            Some(SIGKILL) => CompileError::Limit(
                "the available memory: the operating system killed the compiler".to_owned(),
            ),
            // Threads need address space for their stacks.
            None if stderr.contains("Resource temporarily unavailable") => CompileError::Limit(format!(
                "{} bytes of memory (`limits.compile_memory_bytes_max`), or more threads than allowed",
                self.limits.memory_bytes
            )),
            Some(SIGABRT) | None if out_of_memory => CompileError::Limit(format!(
                "{} bytes of memory (`limits.compile_memory_bytes_max`)",
                self.limits.memory_bytes
            )),
            _ => CompileError::Crashed(format!("{status}; {stderr}")),
        }
    }
}

/// Returns the size of the child's thread pool. wasmtime's default of one thread per CPU exhausts the child's
/// address space.
fn compiler_threads(cpus: usize, address_space: u64) -> u64 {
    (address_space / ADDRESS_SPACE_PER_THREAD).min(cpus as u64).clamp(1, THREADS_MAX)
}

/// Reads until EOF or until `max` bytes have been read, then closes the pipe.
async fn read_all(pipe: impl AsyncRead + Unpin, max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.take(max).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

fn decode_response(output: Vec<u8>) -> Result<CompileOutput, CompileError> {
    let truncated_error = || CompileError::Crashed("its output is truncated".to_owned());
    let (length, rest) = output.split_first_chunk::<4>().ok_or_else(truncated_error)?;
    let (message, _) =
        rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(truncated_error)?;
    let compiled_info = postcard::from_bytes::<CompileResponse>(message).map_err(|_| truncated_error())??;
    let code_start = length.len() + message.len();
    let mut code = Bytes::from(output).split_off(code_start);
    if compiled_info.code_bytes.checked_add(compiled_info.functions_bytes) != Some(code.len() as u64) {
        return Err(truncated_error());
    }
    let functions = code.split_off(compiled_info.code_bytes as usize);
    Ok(CompileOutput { info: compiled_info, code, functions })
}

fn format_seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs_f32())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_limited_by_cpus_and_memory() {
        assert_eq!(compiler_threads(2, 4 << 30), 2);
        assert_eq!(compiler_threads(256, 1 << 30), 2);
        assert_eq!(compiler_threads(256, u64::MAX), THREADS_MAX);
        assert_eq!(compiler_threads(256, 0), 1);
    }
}
