//! Decides whether a queued call starts or is cancelled.

use parking_lot::Mutex;

/// Decides atomically whether a queued call starts or is cancelled. The handle owns the call's input, so a
/// cancelled call frees its body even though its entry stays in the queue.
#[derive(Debug)]
pub struct CancelHandle<T>(Mutex<Option<T>>);

impl<T> CancelHandle<T> {
    pub fn new(input: T) -> CancelHandle<T> {
        CancelHandle(Mutex::new(Some(input)))
    }

    fn take(&self) -> Option<T> {
        self.0.lock().take()
    }

    /// Returns whether the call has neither started nor been cancelled.
    pub fn is_queued(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Starts the call and returns its input, or `None` if it was cancelled.
    pub fn start(&self) -> Option<T> {
        self.take()
    }

    /// Cancels the call so that it can never start. Returns false if it has already started.
    pub fn cancel(&self) -> bool {
        self.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn start_and_cancel_are_exclusive() {
        let handle = CancelHandle::new("body");
        assert_eq!(handle.start(), Some("body"));
        assert!(!handle.cancel() && handle.start().is_none());
        let body = Arc::new("body");
        let handle = CancelHandle::new(Arc::clone(&body));
        assert!(handle.cancel() && Arc::strong_count(&body) == 1);
        assert!(handle.start().is_none());
    }
}
