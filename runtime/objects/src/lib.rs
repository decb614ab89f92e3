//! The per-key data that is stored alongside a guest's values, and the logic on top of it: timers, messages,
//! TTLs, parts of large values, idempotency records and events.
//!
//! This crate is pure. It reads rows through [`StateView`] and returns the changes to write. It must never
//! depend on tasks, clocks, disks or wasmtime, so that the simulation can run it unchanged.
//!
//! In reading order:
//! - [`state`]: reading and changing rows; [`memory`]: an in-memory implementation;
//! - [`rows`]: all row kinds; [`key_layout`] and [`object`]: the rows that a guest can access;
//! - [`timers`], [`messages`], [`expiry`] with [`expiry_index`], [`parts`], [`replies`]: the encoding and
//!   updates of each kind; [`calendar`]: calendar schedules;
//! - [`outbox`]: sending messages; [`inbox`]: receiving them;
//! - [`transaction`] with [`limits`] and [`scan`]: a call's reads and writes; [`call`]: its other imports;
//!   [`quota`]: which rows count towards the state limit; [`sql_pages`]: the rows of an SQL database;
//!   [`page_file`]: that database as a call sees it;
//! - [`sweep`]: removing expired values; [`unexpired`]: hiding them until then; [`erasure`]: erasing an
//!   object;
//! - [`queries`]: read-only calls; [`feed`]: events on the owner; [`subscription`]: events on a subscriber's
//!   node; [`sockets`]: notifying an object of closed sockets;
//! - [`extract`] with [`extract_reader`]: restoring one object from a backup; [`staged_restore`]: the same
//!   for a large object; [`scope_migration`]: converting shard scope to object scope; [`in_flight`]: which
//!   sent messages in a backup are already delivered; [`reshard`]: moving a backup's rows to other shards;
//! - [`history`] with [`rewind`]: restore points; [`object_size`]: the size that an object's quota limits;
//! - [`stored_keys`]: the keys that a new shard function must not move;
//! - [`timer_scheduler`] with [`timer_scan`]: which timers a node runs next; [`channels`]: which channel it
//!   delivers next; [`waits`]: why a timer or message has not run;
//! - [`test_host`]: all of the above for one workload, without a node, for handler tests.

#![forbid(unsafe_code)]

pub mod calendar;
pub mod call;
pub mod channels;
pub mod erasure;
pub mod expiry;
pub mod expiry_index;
pub mod extract;
pub mod extract_reader;
pub mod feed;
pub mod history;
pub mod in_flight;
pub mod inbox;
pub mod key_layout;
pub mod limits;
pub mod memory;
pub mod messages;
pub mod object;
pub mod object_size;
pub mod outbox;
pub mod page_file;
pub mod parts;
pub mod queries;
pub mod quota;
mod removal;
pub mod replies;
pub mod reshard;
pub mod rewind;
pub mod rows;
pub mod scan;
pub mod scope_migration;
pub mod sockets;
pub mod sql_pages;
pub mod staged_restore;
pub mod state;
pub mod stored_keys;
pub mod subscription;
pub mod sweep;
pub mod test_host;
pub mod timer_scan;
pub mod timer_scheduler;
pub mod timers;
pub mod trace;
mod traced_rows;
pub mod transaction;
pub mod unexpired;
pub mod waits;

pub use state::{StateError, StateView, Write};
