//! Compiles a shard function on this machine, as a node would.

use anyhow::{Context, bail};
use shardloom_host::{Compiler, Host, HostOptions, ShardFunction, World, inspect, parallelism};
use tempfile::TempDir;

use crate::progress;

/// A shard function, and the host that compiled it.
pub(crate) struct CompiledFunction {
    pub(crate) function: ShardFunction,
    _host: Host,
    _directory: TempDir,
}

impl CompiledFunction {
    /// Fails if the component is not a valid shard function.
    pub(crate) fn compile(bytes: &[u8]) -> anyhow::Result<CompiledFunction> {
        if let Some(world) = inspect(bytes)?.world.filter(|world| *world != World::ShardFunction) {
            bail!("this component is a {world}, not a {}", World::ShardFunction);
        }
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let mut options = HostOptions::new(directory.path(), Compiler::current_exe()?);
        options.shard_function_instances = parallelism();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let spinner = progress::spinner("compiling the shard function");
        let result = runtime.block_on(async {
            let host = Host::new(options)?;
            let digest = host.admit(bytes).await?.digest;
            anyhow::Ok((host.shard_function(&digest).await?, host))
        });
        spinner.finish_and_clear();
        let (function, host) = result?;
        Ok(CompiledFunction { function, _host: host, _directory: directory })
    }
}
