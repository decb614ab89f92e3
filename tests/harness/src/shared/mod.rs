//! A load on objects that all clients share, to run during faults. The histories are checked for
//! linearizability.
//!
//! - [`subject`]: maps a model's calls to requests, and replies to its answers.
//! - [`attempt`]: one attempt at a call, and its outcome.
//! - [`load`]: the clients.
//! - [`record`]: the recorded results and their checks.

pub mod attempt;
pub mod load;
pub mod record;
pub mod subject;

pub use load::SharedLoad;
pub use record::SharedReport;
