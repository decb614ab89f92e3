//! The [`CallRequest`], which describes a call from ingress to the shard task's queue, and its parts: the
//! request ID and the streamed bodies.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use shardloom_api::location::CallCause;
use shardloom_host::BodyStreams;
use shardloom_protocol::call::{GuestReply, GuestRequest};
use shardloom_protocol::operation::{Family, Operation};
use shardloom_protocol::timers::{MESSAGES, is_internal};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::requests::{OpenRequests, RequestId};
use tokio::time::Instant;

use super::in_flight::InFlightPermit;
use crate::access::Identity;
use crate::cluster::state::ShardWriteError;

/// The header with which the receiving node tells the owner that the handler has allowed an interrupt.
pub const CHECKED_INTERRUPT_HEADER: &str = "shardloom-interrupt-checked";

/// A call as this node received it. Clones share the request and its bodies.
#[derive(Debug, Clone)]
pub struct CallRequest {
    /// The request ID, by which the shard's log knows whether the call was executed. It is fixed from the
    /// first attempt that may have run.
    pub id: u128,
    pub request: Arc<GuestRequest>,
    pub operation: Operation,
    /// The originator of the call.
    pub identity: Identity,
    /// Set if the call's bodies are streamed.
    pub streamed_bodies: Option<Arc<StreamedBodies>>,
    /// The call's share of the node's in-flight limits, released with the last reference.
    pub in_flight: Option<Arc<InFlightPermit>>,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

impl CallRequest {
    /// Creates a call that `node` itself originates. It does not count against the in-flight limits.
    pub fn internal(
        id: u128,
        request: GuestRequest,
        operation: Operation,
        node: NodeId,
        deadline: Instant,
    ) -> CallRequest {
        let (request, identity) = (Arc::new(request), Identity::Node(node));
        CallRequest { id, request, operation, identity, streamed_bodies: None, in_flight: None, deadline }
    }

    /// Returns the kind of attempt that follows one that may have run. A query can safely run again.
    pub fn next_attempt(&self) -> Attempt {
        if self.operation.is_query() { Attempt::First } else { Attempt::Repeated }
    }

    /// Returns whether the call interrupts its object's other calls in this version of the workload.
    pub fn is_interrupt(&self, spec: &WorkloadSpec) -> bool {
        let is_checked = || self.request.headers.iter().any(|(name, _)| name == CHECKED_INTERRUPT_HEADER);
        match self.operation {
            Operation::Call | Operation::Socket(_) => {
                spec.interrupting.contains(&self.request.method) && is_checked()
            }
            Operation::Admin => spec.interrupting.contains(&self.request.method),
            _ => self.operation.is_edit() && spec.state_scope == StateScope::Object,
        }
    }

    /// Reserves memory for the guest's reply. Fails if the node has no capacity for it.
    pub fn reserve_reply(&self, reply: &GuestReply) -> Result<(), ShardWriteError> {
        let message = "this node cannot buffer the reply: too many replies are unread";
        let has_capacity = self.in_flight.as_ref().is_none_or(|permit| permit.try_reserve_reply(&reply.body));
        if has_capacity { Ok(()) } else { Err(ShardWriteError::Busy(message.into())) }
    }
}

/// Returns the cause to show to operators, or `None` for internal work and for an operator's reads.
pub fn cause_of(operation: &Operation) -> Option<CallCause> {
    match (operation, operation.traits().family) {
        (Operation::Timer(command), _) if command.name == MESSAGES => Some(CallCause::Message),
        (Operation::Timer(command), _) => (!is_internal(&command.name)).then_some(CallCause::Timer),
        (Operation::Message(_), _) => Some(CallCause::Message),
        (Operation::SocketsClosed(_), _) | (_, Family::Internal) => None,
        (_, Family::Guest) => Some(CallCause::Client),
        (_, Family::Operator) => {
            (operation.is_edit() || operation.obeys_fence()).then_some(CallCause::Change)
        }
    }
}

/// Whether an earlier attempt may have executed the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// No earlier attempt can have run.
    First,
    /// An earlier attempt may have run, so the log is checked first.
    Repeated,
}

/// Allocates request IDs for the calls that this process receives. An ID also tells which of the process's
/// calls have finished, so that shards can forget them.
#[derive(Debug)]
pub struct RequestIds {
    /// The process's start time in microseconds since the Unix epoch. It only serves to make the IDs later
    /// than those of the previous process.
    started_unix_us: u64,
    started_at: std::time::Instant,
    open: Mutex<OpenRequests>,
}

/// Keeps a request ID open until drop. After dropping it, the caller must not send the call again.
#[derive(Debug)]
pub struct OpenRequest {
    ids: Arc<RequestIds>,
    id: RequestId,
}

impl RequestIds {
    /// `process` is a random ID for this process.
    pub fn new(process: u64) -> Arc<RequestIds> {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Arc::new(RequestIds {
            started_unix_us: since_epoch.as_micros() as u64,
            started_at: std::time::Instant::now(),
            open: Mutex::new(OpenRequests::new(process)),
        })
    }

    /// Allocates the ID for a new call.
    pub fn begin(self: &Arc<Self>) -> OpenRequest {
        let now = self.started_unix_us + self.started_at.elapsed().as_micros() as u64;
        let id = self.open.lock().begin(now);
        OpenRequest { ids: Arc::clone(self), id }
    }
}

impl OpenRequest {
    /// Returns the call's ID, which is the same for every attempt.
    pub fn id(&self) -> u128 {
        self.id.0
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.ids.open.lock().end(self.id);
    }
}

/// The streamed bodies of one call, which can be taken only once.
pub struct StreamedBodies {
    streams: Mutex<Option<BodyStreams>>,
}

impl StreamedBodies {
    pub fn new(streams: BodyStreams) -> StreamedBodies {
        StreamedBodies { streams: Mutex::new(Some(streams)) }
    }

    /// Takes the bodies, to pass them to a guest or forward them.
    pub fn take(&self) -> Option<BodyStreams> {
        self.streams.lock().take()
    }

    pub fn is_taken(&self) -> bool {
        self.streams.lock().is_none()
    }
}

impl fmt::Debug for StreamedBodies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamedBodies").field("is_taken", &self.is_taken()).finish_non_exhaustive()
    }
}
