//! The `--shard-function` option of `restore`, and the shard functions that place the restored keys.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::{self, PathBuf};
use std::str::FromStr;

use anyhow::{Context, ensure};
use shardloom_host::LoadedLayout;
use shardloom_objects::StateError;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::{DEFAULT_POOLS, Layout};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::pools::Pools;

use crate::commands::data::restore::steps::VerifiedBackup;
use crate::commands::develop::build::{BuildPolicy, resolve_component};
use crate::compiled_function::CompiledLayout;
use crate::project::ProjectKind;

/// The start of the option, as an operation records it.
pub(crate) const FUNCTION_OPTION: &str = "--shard-function=";
/// The value that selects the built-in function.
const BUILT_IN: &str = "built-in";

/// A new shard function for a restored workload.
#[derive(Clone, Debug)]
pub(crate) struct FunctionOverride {
    pub(super) workload: String,
    /// `None` for the built-in function.
    file: Option<PathBuf>,
}

impl FromStr for FunctionOverride {
    type Err = String;

    fn from_str(text: &str) -> Result<FunctionOverride, String> {
        let parts = text.split_once('=').filter(|(workload, file)| !workload.is_empty() && !file.is_empty());
        let (workload, file) = parts.ok_or("expected WORKLOAD=FILE or WORKLOAD=built-in")?;
        Ok(FunctionOverride { workload: workload.to_owned(), file: (file != BUILT_IN).then(|| file.into()) })
    }
}

impl FunctionOverride {
    /// Formats the option so that it can be repeated from any working directory.
    pub(crate) fn to_option(&self) -> String {
        let file = self.file.as_ref().map(|file| path::absolute(file).unwrap_or_else(|_| file.clone()));
        let file = file.map_or_else(|| BUILT_IN.to_owned(), |file| file.display().to_string());
        format!("{FUNCTION_OPTION}{}={file}", self.workload)
    }

    /// Reads the component, or returns `None` for the built-in function.
    pub(super) fn read(&self) -> anyhow::Result<Option<Vec<u8>>> {
        let Some(file) = &self.file else { return Ok(None) };
        let context = || format!("cannot read the shard function {}", file.display());
        let file = resolve_component(file, ProjectKind::ShardFunction, BuildPolicy::IfNeeded)?;
        ensure!(file.is_file(), "{}: it is not a file", context());
        std::fs::read(file).map(Some).with_context(context)
    }
}

/// Places the keys of a backup's workloads. A workload's functions are compiled when they are first needed.
pub(super) struct ShardFunctions<'a> {
    backup: &'a VerifiedBackup,
    pools: &'a Pools,
    layouts: BTreeMap<String, Layout>,
    /// By shard function and pool function.
    compiled: BTreeMap<[Option<Digest>; 2], OnceCell<Result<CompiledLayout, String>>>,
}

impl<'a> ShardFunctions<'a> {
    /// Fails if a function that is not from the backup is invalid, even if no key needs it.
    pub(super) fn load(
        backup: &'a VerifiedBackup,
        layouts: BTreeMap<String, Layout>,
        pools: &'a Pools,
    ) -> anyhow::Result<ShardFunctions<'a>> {
        let compiled = layouts.values().map(|layout| (digests(layout), OnceCell::new())).collect();
        let functions = ShardFunctions { backup, pools, layouts, compiled };
        for (workload, layout) in &functions.layouts {
            if layout.as_ref().components().any(|digest| backup.added_components.contains_key(&digest)) {
                functions.compiled(workload, layout)?;
            }
        }
        Ok(functions)
    }

    /// Returns the new shard of a key. A workload that the backup does not know has the default layout.
    pub(super) fn shard_of(&self, workload: &str, key: &str) -> Result<ShardId, StateError> {
        let shard = match self.layouts.get(workload) {
            Some(layout) => {
                self.compiled(workload, layout)?.functions.shard_of(&layout.pools, self.pools, key)
            }
            None => LoadedLayout::default().shard_of(&DEFAULT_POOLS, self.pools, key),
        };
        shard.map_err(|error| {
            let has_function =
                self.layouts.get(workload).is_some_and(|layout| layout.shard_function.is_some());
            let advice = if has_function { ". Choose another function with --shard-function" } else { "" };
            StateError::new(format!("key {key:?} of {workload} has no shard: {error}{advice}"))
        })
    }

    fn compiled(&self, workload: &str, layout: &Layout) -> Result<&CompiledLayout, StateError> {
        let read = |digest| {
            self.backup
                .component(&digest)?
                .context("the backup does not contain it; specify it with --shard-function")
        };
        let compile = || CompiledLayout::compile(layout.as_ref(), read).map_err(|error| format!("{error:#}"));
        let load_error =
            |error| StateError::new(format!("cannot load the shard function of {workload}: {error}"));
        self.compiled[&digests(layout)].get_or_init(compile).as_ref().map_err(load_error)
    }
}

fn digests(layout: &Layout) -> [Option<Digest>; 2] {
    [layout.shard_function, layout.pools.function]
}
