//! The threads that run calls: a single thread while that is enough, and a pool when it is not.
//!
//! A call passes through several tasks, and waking another thread costs more than running most of them. So
//! call tasks share one thread until it is saturated or blocked by long polls. They then move to the pool,
//! and return when the load drops. This crate knows nothing about what the tasks do.
//!
//! In reading order: [`CallRuntime`] starts the threads, `meter` measures them, and `policy` decides which to
//! use. [`run_on_call_threads`] migrates a task, and [`MigratingSocket`] migrates its connection. [`stages`]
//! orders the tasks in the pool, and [`read_disk`] keeps them running while one waits for the disk.

mod disk;
mod meter;
mod migration;
mod policy;
mod runtime;
mod socket;
pub mod stages;
mod thread_kind;

pub use disk::{expects_disk_waits, read_disk};
pub use meter::time_poll;
pub use migration::{run_on_call_threads, stay_in_pool};
pub use runtime::{BLOCKING_IDLE_MAX, CallRuntime, CallThreads};
pub use socket::MigratingSocket;
