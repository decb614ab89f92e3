//! The object's SQLite database, with an API in the style of rusqlite.
//!
//! ```
//! use shardloom_guest::sql::{Database, Migration};
//! use shardloom_guest::{Failure, durable};
//!
//! const DB: Database = Database::new(&[Migration::new("notes", "CREATE TABLE notes(text TEXT)")]);
//!
//! struct Notes;
//!
//! #[durable]
//! impl Notes {
//!     #[call]
//!     fn add(text: &str) -> Result<i64, Failure> {
//!         DB.execute("INSERT INTO notes VALUES (?)", [text])?;
//!         Ok(DB.query_row("SELECT count(*) FROM notes", (), |row| row.get(0))?)
//!     }
//! }
//!
//! let world = shardloom_guest::testing::World::<Notes>::new();
//! assert_eq!(world.object("ada").add("Buy milk"), Ok(1));
//! ```
//!
//! In reading order: [`Database`] runs statements, and [`Transaction`] groups them. [`Params`] and [`ToSql`]
//! bind parameters. [`Row`] and [`FromSql`] read results, and `deserializer` passes them to serde. `host`
//! selects the node or the test host.

mod backend;
mod database;
mod deserializer;
mod error;
pub(crate) mod host;
#[cfg(target_arch = "wasm32")]
mod imports;
mod migration;
mod params;
mod row;
mod value;

pub use database::{Database, Transaction};
pub use error::{Error, OptionalExtension, Result};
pub use migration::Migration;
pub use params::{Bindings, Params, params_from_iter};
pub use row::{Row, RowIndex, Rows};
pub use value::{FromSql, Json, ToSql, Value};

#[doc(inline)]
pub use crate::{__migrations as migrations, __named_params as named_params, __params as params};
