//! The interface that each system under test implements.

use anyhow::Result;

use super::Op;
use super::usage::ResourceUsage;

/// A system under test, which runs as three processes.
pub(crate) trait BenchSystem: Sync {
    /// Returns the system's name in the report.
    fn name(&self) -> &'static str;

    /// Returns whether the system supports an operation.
    fn supports(&self, op: Op) -> bool;

    /// Creates a client with its own connection. For reads, its keys are written first.
    fn client(&self, op: Op, number: usize) -> Result<Box<dyn BenchClient>>;

    /// Returns the resources that the system's processes have used so far.
    fn usage(&self) -> Result<ResourceUsage>;
}

pub(crate) trait BenchClient: Send {
    /// Makes one call and waits for the reply. Any reply other than success is an error.
    fn call(&mut self, sequence: usize) -> Result<()>;
}
