//! Histories of client operations, and a linearizability checker for them.
//!
//! - [`model`]: the sequential specification of an object, and an operation as seen by a client.
//! - [`register`], [`append_list`], [`counter`]: the three models.
//! - [`mod@linearize`]: the search for a linearization of one key's operations.
//! - [`keyed`]: operations grouped by key. Each key is checked separately.

pub mod append_list;
pub mod counter;
pub mod keyed;
pub mod linearize;
pub mod model;
pub mod register;

pub use append_list::AppendList;
pub use counter::Counter;
pub use keyed::History;
pub use linearize::{LinearizeError, linearize, linearize_strict};
pub use model::{Model, Operation};
pub use register::Register;
