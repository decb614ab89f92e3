//! A load of writers, subscribers and WebSocket clients on rooms of the guest `live`, to run during faults.
//!
//! - [`feed`], [`socket`]: the two kinds of connection.
//! - [`load`]: creates the rooms, and starts and stops their clients.
//! - `clients`: writers, subscribers and WebSocket clients.
//! - `history`: the observations of a room's clients, as plain data.
//! - `checker`: checks a history for consistency.
//! - [`stats`]: event counts and delays.

mod checker;
mod clients;
pub mod feed;
mod history;
pub mod load;
pub mod socket;
pub mod stats;

pub use load::LiveLoad;
pub use stats::LiveStats;

/// The name of the guest and of its workload.
pub const WORKLOAD: &str = "live";
