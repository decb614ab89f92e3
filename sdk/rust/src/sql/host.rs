//! Selects the database of the current call, on a node or on the test host.

#[cfg(not(target_arch = "wasm32"))]
use std::{cell::RefCell, panic, rc::Rc};

pub(crate) use super::backend::{ResultSet, SqlHost};
use super::error::Result;
use super::migration::Migration;
use super::params::Bindings;

/// Runs a statement. Sets the migrations first, unless the host already has them.
pub(super) fn execute(
    migrations: &'static [Migration],
    statement: &str,
    bindings: Bindings,
) -> Result<ResultSet> {
    let host = current();
    let previous = host.swap_migrations(migrations);
    // The uses of a `const` can have different addresses.
    if !std::ptr::eq(previous, migrations) && previous != migrations {
        host.set_migrations(migrations);
    }
    host.execute(statement, bindings)
}

pub(super) fn in_transaction() -> bool {
    current().in_transaction()
}

/// Returns the node. Calls to it are not dispatched dynamically, so a component imports `sql` only if it runs
/// a statement.
#[cfg(target_arch = "wasm32")]
fn current() -> impl SqlHost {
    super::imports::SqlImports
}

#[cfg(not(target_arch = "wasm32"))]
thread_local! {
    /// The test host whose call is running on this thread.
    static CURRENT: RefCell<Option<Rc<dyn SqlHost>>> = const { RefCell::new(None) };
}

#[cfg(not(target_arch = "wasm32"))]
fn current() -> Rc<dyn SqlHost> {
    let host = CURRENT.with_borrow(Option::clone);
    host.expect("SQL runs only within a call: in a test, use `shard.in_call(key, || ...)`")
}

/// Directs the statements of `run` to `host`.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn with_host<T>(host: Rc<dyn SqlHost>, run: impl FnOnce() -> T) -> T {
    let outer = CURRENT.replace(Some(host));
    let outcome = panic::catch_unwind(panic::AssertUnwindSafe(run));
    CURRENT.set(outer);
    outcome.unwrap_or_else(|payload| panic::resume_unwind(payload))
}
