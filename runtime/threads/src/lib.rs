//! The threads that answer calls: a single one while that is enough, and a pool when it is not.
//!
//! A call passes a dozen tasks, and to wake another thread costs more than most of them do. So the tasks of calls
//! share one thread, until it is full or some of them hold it for long. Then they move to the pool, and come back
//! when it is calm. This crate knows nothing of what the tasks do.
//!
//! In reading order: [`CallRuntime`] starts the threads; `meter` measures them, and `need` decides by that;
//! [`follow`] moves a task, and [`Socket`] its connection; [`stages`] orders the tasks of the pool.

mod follow;
mod meter;
mod need;
mod runtime;
mod side;
mod socket;
pub mod stages;

pub use follow::follow;
pub use runtime::{CallRuntime, CallThreads};
pub use socket::Socket;
