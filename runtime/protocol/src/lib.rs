//! Owns the bytes that nodes exchange and keep in the control log; knows nothing of sockets, files, clocks or guests.
//!
//! In reading order: [`envelope`] is what every message starts with, [`digest`] names components,
//! [`workload`] says what is deployed, with [`key_from`], [`grant`], [`origin`] and [`admission`] in it, [`placement`] where its keys
//! are, [`call`] is a call on its way, with [`trailers`] in it, [`batch`] is what it writes, [`peer`] is everything that two servers
//! say to each other, with [`objects`], [`timers`], [`messages`], [`live`] and [`secret_keys`], [`shard_file`] is a shard's state in a backup, [`kept`] what a backup knows of
//! workloads, [`waits`] why a timer or a message has not run.

pub mod admission;
pub mod batch;
pub mod call;
pub mod digest;
pub mod envelope;
pub mod grant;
pub mod kept;
pub mod key_from;
pub mod live;
pub mod messages;
pub mod objects;
pub mod origin;
pub mod peer;
pub mod placement;
pub mod secret_keys;
pub mod shard_file;
pub mod shown;
pub mod timers;
pub mod trailers;
mod transfer;
pub mod waits;
pub mod workload;
mod written_spec;
