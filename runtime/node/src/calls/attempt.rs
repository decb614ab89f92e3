//! Distinguishes a call's first attempt from its retries.

/// Whether an earlier attempt may have executed the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// No earlier attempt can have run.
    First,
    /// An earlier attempt may have run, so the log is checked first.
    Repeated,
}
