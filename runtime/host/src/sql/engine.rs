//! The embedded SQLite module, compiled and linked.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use wasmtime::{InstancePre, Linker, Module};

use super::connection::Connection;
use super::idle::IdleConnections;
use super::migration_backoff::MigrationBackoff;
use super::sandbox::{self, SandboxData};
use crate::ticker::Ticker;

/// SQLite as a core module. `cargo xtask sqlite` builds it.
pub(crate) static MODULE: &[u8] = include_bytes!("../../sqlite/sqlite.wasm");

/// SQLite, ready to be instantiated. Cheap to clone.
#[derive(Clone)]
pub struct SqlEngine {
    pub(super) pre: InstancePre<SandboxData>,
    pub(super) ticker: Arc<Ticker>,
    pub(super) stack_bytes: u64,
    pub(super) migration_backoff: Arc<MigrationBackoff>,
    pub(super) idle: Arc<IdleConnections<Box<Connection>>>,
}

impl SqlEngine {
    /// Returns an engine whose failed migrations delay no other call, and which always attempts them.
    #[must_use]
    pub fn without_backoff(&self) -> SqlEngine {
        SqlEngine { migration_backoff: Arc::new(MigrationBackoff::disabled()), ..self.clone() }
    }

    pub(crate) fn new(module: &Module, ticker: Arc<Ticker>, stack_bytes: u64) -> wasmtime::Result<SqlEngine> {
        let mut linker = Linker::new(module.engine());
        sandbox::link(&mut linker)?;
        let migration_backoff = Arc::new(MigrationBackoff::new());
        let idle = Arc::new(IdleConnections::new());
        Ok(SqlEngine { pre: linker.instantiate_pre(module)?, ticker, stack_bytes, migration_backoff, idle })
    }

    pub(crate) fn close_idle_connections(&self) {
        self.idle.prune(Instant::now());
    }
}

impl fmt::Debug for SqlEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqlEngine").finish_non_exhaustive()
    }
}
