//! The stored format of backups, in a directory or an S3-compatible bucket.
//!
//! This crate never contacts a cluster and prints nothing. The CLI moves rows between a cluster and a backup.
//!
//! - [`manifest`]: everything in a backup except the shards' rows and the components.
//! - [`dir`]: backups in a directory.
//! - [`bucket`]: incremental backups in a bucket, and their pruning; [`bucket_url`]: their URLs and IDs.
//! - [`files`]: the interface for reading either kind.
//! - [`sent_messages`]: messages that were in flight during a backup.
//! - [`parallel`]: concurrent work on shards.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod bucket;
pub mod bucket_url;
mod checksum;
pub mod dir;
mod dir_handle;
pub mod files;
pub mod manifest;
pub mod parallel;
pub mod sent_messages;
