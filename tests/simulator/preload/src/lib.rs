//! Runs a tree of unmodified processes deterministically, by replacing functions of the C library.
//!
//! All processes map one [`World`]. Only one of their threads runs at a time, and a seeded generator picks
//! the next whenever it would block. `docs/design/simulator.md` describes the model and its limits.
//!
//! - [`mod@world`]: the shared memory, including the settings of all faults.
//! - `scheduler`: passes the turn between threads, and advances the clock.
//! - `network`: the datagrams in flight.
//! - [`journal`]: unsynced changes to files and directories, which a power cut may undo.
//! - `hooks`: the replaced functions.
//! - `startup`: creates the world, or attaches a new process to it.

#![expect(unsafe_code, reason = "this library implements functions of the C library")]

mod hooks;
pub mod journal;
mod network;
pub mod random;
mod scheduler;
mod startup;
mod system;
pub mod world;

pub use hooks::{COMPILE_ARGUMENT, LIBRARY_PATH, log, send_signal};
pub use scheduler::unsimulated;
pub use startup::start;
pub use world::{World, world};
