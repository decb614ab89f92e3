//! `sql`: each object's SQLite database, on an instance that objects share.

mod generated;
mod isolation;
mod limits;
mod migrations;
#[path = "../../../../../tests/harness/src/sql/model.rs"]
mod model;
mod runner;
