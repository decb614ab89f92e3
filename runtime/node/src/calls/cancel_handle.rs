//! Decides whether a queued call starts or is cancelled.

use std::sync::{Arc, Mutex, PoisonError};

use shardloom_protocol::call::{GuestReply, GuestRequest};

use super::call_kind::CallKind;
use super::in_flight::InFlightPermit;
use super::streamed_bodies::StreamedBodies;
use crate::access::Identity;
use crate::cluster::state::ShardWriteError;

/// The input of a queued call. Its bytes are held until the call has run or is cancelled.
#[derive(Debug)]
pub struct CallInput {
    pub request: Arc<GuestRequest>,
    pub kind: CallKind,
    /// The originator of the call.
    pub identity: Identity,
    /// Set if the call's bodies are streamed.
    pub bodies: Option<Arc<StreamedBodies>>,
    /// The call's share of the node's in-flight limits.
    pub in_flight: Option<Arc<InFlightPermit>>,
}

impl CallInput {
    /// Reserves memory for the guest's reply. Fails if the node has no capacity for it.
    pub fn reserve_reply(&self, reply: &GuestReply) -> Result<(), ShardWriteError> {
        let full = "this node cannot buffer the reply: too many replies are unread";
        let has_capacity = self.in_flight.as_ref().is_none_or(|permit| permit.try_reserve_reply(&reply.body));
        if has_capacity { Ok(()) } else { Err(ShardWriteError::Busy(full.into())) }
    }
}

/// Decides atomically whether a queued call starts or is cancelled. The handle owns the call's input, so a
/// cancelled call frees its body even though its entry stays in the queue.
#[derive(Debug)]
pub struct CancelHandle<T>(Mutex<Option<T>>);

impl<T> CancelHandle<T> {
    pub fn new(input: T) -> CancelHandle<T> {
        CancelHandle(Mutex::new(Some(input)))
    }

    fn take(&self) -> Option<T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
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
