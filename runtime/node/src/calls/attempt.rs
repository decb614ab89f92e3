//! Whether a call is made for the first time.

/// Whether a call may have been carried out by an attempt before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// It cannot: this is the first.
    First,
    /// It may: the log is asked first.
    Repeated,
}
