//! Compiles a shard function or a pool function on this machine, as a node would.

use anyhow::{Context, bail};
use shardloom_host::{
    Compiler, Host, HostOptions, LoadedLayout, PoolFunction, ShardFunction, World, inspect, parallelism,
};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::LayoutRef;
use tempfile::TempDir;

use crate::progress;

/// A function, and the host that compiled it.
pub(crate) struct CompiledFunction<F = ShardFunction> {
    pub(crate) function: F,
    _host: Host,
    _directory: TempDir,
}

impl CompiledFunction {
    /// Fails if the component is not a valid shard function.
    pub(crate) fn compile(bytes: &[u8]) -> anyhow::Result<CompiledFunction> {
        compile(bytes, World::ShardFunction, async |host, digest| Ok(host.shard_function(digest).await?))
    }

    /// Fails if the component is not a valid pool function.
    pub(crate) fn compile_pool_function(bytes: &[u8]) -> anyhow::Result<CompiledFunction<PoolFunction>> {
        compile(bytes, World::PoolFunction, async |host, digest| Ok(host.pool_function(digest).await?))
    }
}

/// The functions of a workload's layout, and their hosts.
pub(crate) struct CompiledLayout {
    pub(crate) functions: LoadedLayout,
    _hosts: (Option<CompiledFunction>, Option<CompiledFunction<PoolFunction>>),
}

impl CompiledLayout {
    pub(crate) fn compile(
        layout: LayoutRef<'_>,
        read: impl Fn(Digest) -> anyhow::Result<Vec<u8>>,
    ) -> anyhow::Result<CompiledLayout> {
        let shards =
            layout.shard_function.map(|digest| CompiledFunction::compile(&read(digest)?)).transpose()?;
        let pools = layout
            .pools
            .function
            .map(|digest| CompiledFunction::compile_pool_function(&read(digest)?))
            .transpose()?;
        let functions = LoadedLayout {
            shard_function: shards.as_ref().map(|compiled| compiled.function.clone()),
            pool_function: pools.as_ref().map(|compiled| compiled.function.clone()),
        };
        Ok(CompiledLayout { functions, _hosts: (shards, pools) })
    }
}

fn compile<F>(
    bytes: &[u8],
    expected: World,
    load: impl AsyncFnOnce(&Host, &Digest) -> anyhow::Result<F>,
) -> anyhow::Result<CompiledFunction<F>> {
    if let Some(world) = inspect(bytes)?.world.filter(|world| *world != expected) {
        bail!("this component is a {world}, not a {expected}");
    }
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    let mut options = HostOptions::new(directory.path(), Compiler::current_exe()?);
    options.shard_function_instances = parallelism();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let spinner = progress::spinner(format!("compiling the {expected}"));
    let result = runtime.block_on(async {
        let host = Host::new(options)?;
        let digest = host.admit(bytes).await?.digest;
        anyhow::Ok((load(&host, &digest).await?, host))
    });
    spinner.finish_and_clear();
    let (function, host) = result?;
    Ok(CompiledFunction { function, _host: host, _directory: directory })
}
