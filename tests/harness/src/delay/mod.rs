//! A fault that holds packets between two nodes past call deadlines and then delivers them (rule 44).
//!
//! - `links`: relays that hold and release the packets from one node to another.
//! - `schedule`: the sequence of holds, and the calls made during each.
//! - `client`: sends those calls and records their results.
//! - `evidence`: the recorded results and their checks.

mod client;
mod evidence;
mod links;
mod schedule;

pub use client::deploy;
pub use evidence::{DelaySummary, Evidence, PacketHold, ProbeWrite, START_TOLERANCE, WriteOutcome};
pub use links::Links;
pub use schedule::inject;
