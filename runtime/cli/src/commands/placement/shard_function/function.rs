//! Runs a shard function over many keys on this machine.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anyhow::Context;
use shardloom_host::parallelism;
use shardloom_protocol::digest::Digest;
use shardloom_sharding::key::shard_of_str;

use super::distribution::KeyResult;
use crate::client::Client;
use crate::commands::develop::build::{BuildPolicy, resolve_component};
use crate::compiled_function::CompiledFunction;
use crate::progress;
use crate::project::{ProjectKind, is_built_in};
use crate::upload::download;

/// The number of failures after which the remaining keys are skipped. Each can take 10 ms of fuel.
const FAILURES_MAX: usize = 1_000;
/// The number of keys between two updates of the progress bar.
const PROGRESS_KEYS: usize = 1_000;

/// A function that is ready to run.
pub(super) enum LocalFunction {
    BuiltIn,
    Component(CompiledFunction),
}

impl LocalFunction {
    /// Loads the function that a command-line argument names.
    pub(super) fn open(path: &Path) -> anyhow::Result<LocalFunction> {
        if is_built_in(path) {
            return Ok(LocalFunction::BuiltIn);
        }
        let path = resolve_component(path, ProjectKind::ShardFunction, BuildPolicy::IfNeeded)?;
        let bytes = std::fs::read(&path).with_context(|| path.display().to_string())?;
        LocalFunction::compile(&bytes).with_context(|| path.display().to_string())
    }

    /// Loads a function that the cluster stores, or the built-in one for `None`.
    pub(super) fn download(client: &Client, digest: Option<Digest>) -> anyhow::Result<LocalFunction> {
        let Some(digest) = digest else { return Ok(LocalFunction::BuiltIn) };
        let bytes = download(client, &digest).context("cannot download the current shard function")?;
        LocalFunction::compile(&bytes).context("cannot load the current shard function")
    }

    fn compile(bytes: &[u8]) -> anyhow::Result<LocalFunction> {
        CompiledFunction::compile(bytes).map(LocalFunction::Component)
    }

    /// Returns the component's digest, or `None` for the built-in function.
    pub(super) fn digest(&self) -> Option<Digest> {
        match self {
            LocalFunction::BuiltIn => None,
            LocalFunction::Component(CompiledFunction { function, .. }) => Some(*function.digest()),
        }
    }

    /// Returns a warning if the function fails the trial call that every deploy makes.
    pub(super) fn deploy_warning(&self) -> Option<String> {
        let error = self.shard_of("", 1).err()?;
        Some(format!(
            "a deploy would reject this function, because it fails on the empty key with 1 shard: {error}"
        ))
    }

    /// Runs the function on all cores, and returns one result per key, in order.
    pub(super) fn run<'a>(&self, keys: &'a [String], shard_count: u32) -> Vec<(&'a str, KeyResult)> {
        let (bar, failures) = (progress::count("keys", keys.len() as u64), AtomicUsize::new(0));
        let evaluate = |key: &str| {
            if failures.load(Ordering::Relaxed) >= FAILURES_MAX {
                return KeyResult::Skipped;
            }
            self.stable_shard_of(key, shard_count).map(KeyResult::Shard).unwrap_or_else(|error| {
                failures.fetch_add(1, Ordering::Relaxed);
                KeyResult::Failed(error.into())
            })
        };
        let mut results: Vec<_> = keys.iter().map(|key| (key.as_str(), KeyResult::Skipped)).collect();
        thread::scope(|scope| {
            for share in results.chunks_mut(keys.len().div_ceil(parallelism()).max(1)) {
                let (bar, evaluate) = (&bar, &evaluate);
                scope.spawn(move || {
                    for chunk in share.chunks_mut(PROGRESS_KEYS) {
                        for (key, result) in &mut *chunk {
                            *result = evaluate(key);
                        }
                        bar.inc(chunk.len() as u64);
                    }
                });
            }
        });
        bar.finish_and_clear();
        results
    }

    /// Evaluates the key twice, to detect a function that keeps state between calls.
    fn stable_shard_of(&self, key: &str, shard_count: u32) -> Result<u32, String> {
        match (self.shard_of(key, shard_count)?, self.shard_of(key, shard_count)?) {
            (first, second) if first == second => Ok(first),
            (first, second) => Err(format!("not deterministic: it returned shard {first}, then {second}")),
        }
    }

    fn shard_of(&self, key: &str, shard_count: u32) -> Result<u32, String> {
        match self {
            LocalFunction::BuiltIn => Ok(shard_of_str(key, shard_count).0),
            LocalFunction::Component(CompiledFunction { function, .. }) => {
                function.shard_of(key, shard_count).map_err(|error| error.to_string())
            }
        }
    }
}
