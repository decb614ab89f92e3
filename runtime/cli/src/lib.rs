//! The CLI. Commands reach a cluster only through the HTTP API in `shardloom-api`.
//!
//! The commands that run a node or access its disk are in `runtime/shardloom`. The `shardloom` binary
//! includes both sets.
//!
//! The `commands` module has one module per command, grouped by topic. The other modules are shared helpers:
//! - [`client`]: typed API requests; [`client_error`]: request errors, with suggested fixes.
//! - [`output`], [`terminal`], [`progress`]: human-readable and machine-readable output.
//! - [`descriptors`]: the process's limit on open files and sockets.

// These macros panic if the reader has closed the pipe.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod agents;
mod application_members;
mod bars;
pub mod client;
pub mod client_error;
mod commands;
mod compiled_function;
mod csv_rows;
pub mod damaged_components;
mod deploy_options;
pub mod descriptors;
mod duration;
mod environment_options;
mod gateway_links;
mod global;
mod hints;
mod listed_projects;
mod local_sql;
mod node_selector;
mod operation_client;
pub mod output;
mod plain_http;
pub mod progress;
mod project;
mod prompt;
mod refresh;
mod request;
mod row_file;
pub mod sdk_files;
mod shard_work;
mod shell;
mod slow_request;
mod source;
mod staged_object;
pub mod table;
pub mod terminal;
mod terms;
mod token_file;
mod upload;
mod waiting;
mod workload_names;

pub use commands::Command;
pub use commands::cluster::{members, repair};
pub use commands::deployment::watch;
pub use global::Global;
