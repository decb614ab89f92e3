//! Incremental backups in an S3-compatible bucket.
//!
//! ```text
//! PREFIX/backups/ID.json    the index of a backup; written last, so it marks a complete backup
//! PREFIX/data/ID/SHA256     a blob that backup ID uploaded; later backups can refer to it
//! PREFIX/uploads/ID.json    the marker of an incomplete backup, which protects its blobs from pruning
//! PREFIX/commits/ID.json    a copy of the marker, for as long as the index may still be written
//! ```
//!
//! Objects are never modified. `docs/design/storage.md` explains the format and the pruning protocol.

mod blob;
pub mod catalog;
pub mod client;
mod config;
pub mod download;
pub mod http;
pub mod index;
pub mod marker;
mod messages;
mod patch;
pub mod prune;
pub mod scratch;
mod segments;
pub mod upload;
