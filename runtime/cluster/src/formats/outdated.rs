//! Signals that the node has encountered data that only a newer build can read.

use tokio::sync::watch;

use super::NewerBuildError;

/// Set when this build encounters data that it cannot read. The node must then exit, because it can neither
/// skip the data nor continue without it.
#[derive(Debug, Default)]
pub struct OutdatedSignal {
    found: watch::Sender<Option<NewerBuildError>>,
}

impl OutdatedSignal {
    /// Records the error, unless one is already set.
    pub fn set(&self, newer: NewerBuildError) {
        self.found.send_if_modified(|current_error| {
            let first = current_error.is_none();
            current_error.get_or_insert(newer);
            first
        });
    }

    /// Returns the recorded error, if any.
    pub fn get(&self) -> Option<NewerBuildError> {
        self.found.borrow().clone()
    }

    /// Waits until an error is recorded.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn wait(&self) -> NewerBuildError {
        let mut receiver = self.found.subscribe();
        let newer = receiver.wait_for(Option::is_some).await.ok().and_then(|newer| newer.clone());
        match newer {
            Some(newer) => newer,
            // The sender lives as long as `self`.
            None => std::future::pending().await,
        }
    }
}
