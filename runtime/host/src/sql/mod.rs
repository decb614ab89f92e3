//! Each object's SQLite database. `docs/design/sql.md` describes the design.
//!
//! SQLite is compiled to WebAssembly, and runs in a sandbox of its own beside a guest's instance. It can
//! reach nothing but the pages of the current call's object.
//!
//! - `engine`: the compiled module; `sandbox`: one instance of it; `parameters` and `results`: a statement's
//!   input and output.
//! - `database`: the SQL state of a guest's instance; `call_scope`: its current call; `connection`: reuse
//!   between calls; `idle`: its lifetime; `migrations`: the history of the schema; `migration_backoff`:
//!   failed attempts; `cursors`: results that are read in batches.
//! - `session`: access without a guest; `script`: an operator's scripts and dumps.

mod call_scope;
mod connection;
mod cursors;
mod database;
mod engine;
mod error;
mod foreign_keys;
mod idle;
mod imports;
mod lexer;
mod migration_backoff;
mod migration_text;
mod migrations;
mod parameters;
mod results;
mod sandbox;
mod script;
mod session;
mod table_changes;
mod values;

pub use crate::bindings::sql::shardloom::shard::sql::{Migration, ResultSet, SqlError, SqlValue};
pub use crate::bindings::sql::shardloom::shard::sql_cursors::Batch;
pub use crate::transaction_slot::OpenTransaction;
pub(crate) use call_scope::CallScope;
pub use cursors::CursorOperation;
pub(crate) use database::Database;
pub(crate) use engine::MODULE;
pub use engine::SqlEngine;
pub use imports::{clear_import_mark, needs_import_mark, set_import_mark, write_import_mark};
pub use lexer::{quote_identifier, unquoted_from_line, with_line_feeds};
pub use migrations::{READ_HISTORY, first_conflict, mark_applied_script, migration_hashes};
pub use parameters::Statement;
pub use script::{DumpCheck, is_dump, is_sql};
pub use session::{SqlCall, SqlSession};

/// The result of an SQL operation. The outer error ends the call, and the inner one is for the guest.
pub(crate) type SqlResult<T> = wasmtime::Result<Result<T, SqlError>>;
