//! `sql`: each object's SQLite database, on an instance that objects share.

mod cursors;
mod foreign_keys;
mod generated;
mod isolation;
mod limits;
mod migrations;
mod runner;
