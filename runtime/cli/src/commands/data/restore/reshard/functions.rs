//! The `--shard-function` option of `restore`, and the shard functions that place the restored keys.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::{self, PathBuf};
use std::str::FromStr;

use anyhow::{Context, ensure};
use shardloom_objects::StateError;
use shardloom_protocol::digest::Digest;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::key::shard_of_str;

use crate::commands::data::restore::steps::VerifiedBackup;
use crate::commands::develop::build::{BuildPolicy, resolve_component};
use crate::compiled_function::CompiledFunction;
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

/// Runs the shard functions of a backup's workloads. Each is compiled when it is first needed.
pub(super) struct ShardFunctions<'a> {
    backup: &'a VerifiedBackup,
    by_workload: BTreeMap<String, Option<Digest>>,
    compiled: BTreeMap<Digest, OnceCell<Result<CompiledFunction, String>>>,
    shard_count: u32,
}

impl<'a> ShardFunctions<'a> {
    /// Fails if a function that is not from the backup is invalid, even if no key needs it.
    pub(super) fn load(
        backup: &'a VerifiedBackup,
        by_workload: BTreeMap<String, Option<Digest>>,
        shard_count: u32,
    ) -> anyhow::Result<ShardFunctions<'a>> {
        let compiled = by_workload.values().flatten().map(|digest| (*digest, OnceCell::new())).collect();
        let functions = ShardFunctions { backup, by_workload, compiled, shard_count };
        for (workload, digest) in &functions.by_workload {
            if let Some(digest) = digest.filter(|digest| backup.added_components.contains_key(digest)) {
                functions.function(workload, &digest)?;
            }
        }
        Ok(functions)
    }

    /// Returns the new shard of a key. A workload that the backup does not know has the built-in function.
    pub(super) fn shard_of(&self, workload: &str, key: &str) -> Result<ShardId, StateError> {
        let Some(Some(digest)) = self.by_workload.get(workload) else {
            return Ok(shard_of_str(key, self.shard_count));
        };
        let shard = self.function(workload, digest)?.function.shard_of(key, self.shard_count);
        shard.map(ShardId).map_err(|error| {
            StateError::new(format!(
                "key {key:?} of {workload} has no shard: {error}. Choose another function with --shard-function"
            ))
        })
    }

    fn function(&self, workload: &str, digest: &Digest) -> Result<&CompiledFunction, StateError> {
        let load = || {
            let bytes = self.backup.component(digest)?;
            CompiledFunction::compile(
                &bytes.context("the backup does not contain it; specify it with --shard-function")?,
            )
        };
        let function = self.compiled[digest].get_or_init(|| load().map_err(|error| format!("{error:#}")));
        let load_error =
            |error| StateError::new(format!("cannot load the shard function of {workload}: {error}"));
        function.as_ref().map_err(load_error)
    }
}
