//! Loads the nodes' SQLite into the CLI.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Context;
use shardloom_host::sql::SqlEngine;
use shardloom_host::{Compiler, Host, HostOptions};
use tokio::runtime::{Builder, Runtime};

/// Loads SQLite from the user's cache, or compiles it. Without a usable cache, each process compiles it.
pub(crate) fn load_engine() -> anyhow::Result<(Runtime, SqlEngine)> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let load = |directory: &Path| {
        let host = Host::new(HostOptions::new(directory, Compiler::current_exe()?))?;
        runtime.block_on(host.sql_engine()).context("cannot compile SQLite")
    };
    let engine = match lock_cache() {
        Some((directory, _lock)) => load(&directory)?,
        None => load(tempfile::tempdir().context("cannot create a temporary directory")?.path())?,
    };
    Ok((runtime, engine))
}

/// Returns the cache directory and a lock on it, so that parallel tests compile SQLite only once.
fn lock_cache() -> Option<(PathBuf, File)> {
    let env_path = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = env_path("XDG_CACHE_HOME").or_else(|| Some(env_path("HOME")?.join(".cache")))?;
    let directory = cache.join("shardloom").join("sqlite");
    fs::create_dir_all(&directory).ok()?;
    let lock = File::create(directory.join("lock")).ok()?;
    lock.lock().ok()?;
    Some((directory, lock))
}
