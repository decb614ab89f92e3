//! Rooms of the guest `live` that are written, followed and talked to while something happens to the nodes.
//!
//! - [`feed`], [`socket`]: the two kinds of connection.
//! - [`load`]: the rooms, and when their clients begin and end.
//! - `clients`: writers, followers and talkers.
//! - `history`: what the clients of a room have seen, as plain data.
//! - `verdict`: whether one correct room can have shown that.
//! - [`figures`]: how much was seen, and how late.

mod clients;
pub mod feed;
pub mod figures;
mod history;
pub mod load;
pub mod socket;
mod verdict;

pub use figures::Followed;
pub use load::LiveLoad;

/// The guest, and the name that it is deployed under.
pub const WORKLOAD: &str = "live";
