//! Each object's SQLite database. `docs/design/sql.md` describes the design.
//!
//! SQLite is compiled to WebAssembly, and runs in a sandbox of its own beside a guest's instance. It can reach
//! nothing but the pages of the current call's object.
//!
//! - `engine`: the compiled module; `sandbox`: one instance of it; `parameters` and `results`: a statement's
//!   input and output.
//! - `database`: ties a sandbox to each call, and decides when its connection can be reused; `migrations`:
//!   the history of the schema.
//! - `import`: access for guests; `session`: access without a guest.

mod database;
mod engine;
mod error;
mod import;
mod migrations;
mod parameters;
mod results;
mod sandbox;
mod session;

pub use crate::bindings::sql::shardloom::shard::sql::{Migration, ResultSet, SqlError, SqlValue};
pub(crate) use database::Database;
pub(crate) use engine::MODULE;
pub use engine::SqlEngine;
pub use error::OpenTransaction;
pub use parameters::Statement;
pub use session::{SqlCall, SqlSession};

/// The result of an SQL operation. The outer error ends the call, and the inner one is for the guest.
type SqlResult<T> = wasmtime::Result<Result<T, SqlError>>;
