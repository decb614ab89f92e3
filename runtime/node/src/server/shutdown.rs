//! The stages of a server's shutdown.

use tokio_util::sync::CancellationToken;

/// One signal for each shutdown stage.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    /// Once cancelled, every reply asks its client to go elsewhere.
    pub drain: CancellationToken,
    /// Once cancelled, no connections are accepted, and idle ones are closed.
    pub close: CancellationToken,
    /// Cancelled when the last connection has closed.
    pub done: CancellationToken,
    /// Whether another server takes over the same port.
    pub has_successor: bool,
}
