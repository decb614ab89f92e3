//! The [`CallRequest`], which describes a call from ingress to the shard task's queue, and its parts: the
//! kind of call, the request ID and the streamed bodies.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use shardloom_api::location::CallCause;
use shardloom_host::BodyStreams;
use shardloom_objects::timers::{MESSAGES, RESTORING, is_internal};
use shardloom_protocol::call::{Call, GuestReply, GuestRequest};
use shardloom_protocol::credentials::{ClientCall, Credentials};
use shardloom_protocol::live::{ClosedSockets, LiveRequest, QuerySource, SocketContext};
use shardloom_protocol::messages::{Delivery, DeliveryCall, MessageCall, MessageCommand};
use shardloom_protocol::objects::{
    ObjectCommand, ObjectEdit, RestoreAction, RestoreCall, RestoreRequest, RowChanges,
};
use shardloom_protocol::peer::PeerRequest;
use shardloom_protocol::sql::{SqlCall, SqlCommand};
use shardloom_protocol::timers::{TimerAction, TimerCall, TimerCommand};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::requests::{OpenRequests, RequestId};
use tokio::time::Instant;

use super::in_flight::InFlightPermit;
use crate::access::{Identity, Trigger};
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
    pub kind: CallKind,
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
        kind: CallKind,
        node: NodeId,
        deadline: Instant,
    ) -> CallRequest {
        let (request, identity) = (Arc::new(request), Identity::Node(node));
        CallRequest { id, request, kind, identity, streamed_bodies: None, in_flight: None, deadline }
    }

    /// Returns the kind of attempt that follows one that may have run. A query can safely run again.
    pub fn next_attempt(&self) -> Attempt {
        if self.kind.is_query() { Attempt::First } else { Attempt::Repeated }
    }

    /// Returns whether the call interrupts its object's other calls in this version of the workload.
    pub fn is_interrupt(&self, spec: &WorkloadSpec) -> bool {
        let is_checked = || self.request.headers.iter().any(|(name, _)| name == CHECKED_INTERRUPT_HEADER);
        match self.kind {
            CallKind::Call | CallKind::Socket(_) => {
                spec.interrupting.contains(&self.request.method) && is_checked()
            }
            CallKind::Admin => spec.interrupting.contains(&self.request.method),
            _ => self.kind.is_edit() && spec.state_scope == StateScope::Object,
        }
    }

    /// Reserves memory for the guest's reply. Fails if the node has no capacity for it.
    pub fn reserve_reply(&self, reply: &GuestReply) -> Result<(), ShardWriteError> {
        let message = "this node cannot buffer the reply: too many replies are unread";
        let has_capacity = self.in_flight.as_ref().is_none_or(|permit| permit.try_reserve_reply(&reply.body));
        if has_capacity { Ok(()) } else { Err(ShardWriteError::Busy(message.into())) }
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

/// The operation that a call performs.
#[derive(Clone, Debug, Default)]
pub enum CallKind {
    /// Passes the request to the guest.
    #[default]
    Call,
    /// Passes an admin's request to the guest, whatever callers the workload accepts.
    Admin,
    /// Changes rows of the object, at an operator's request.
    EditRows(Arc<RowChanges>),
    /// Replaces all rows of the object, at an operator's request.
    Replace(Arc<RowChanges>),
    /// Runs a request of the object's staged restore.
    Restore(Arc<RestoreRequest>),
    /// Erases the object, at an operator's request.
    Erase,
    /// Runs a statement on the object's database, at an operator's request.
    Sql(Arc<SqlCommand>),
    /// Runs the object's migrations or reads its history, at an operator's request.
    Command(Arc<ObjectCommand>),
    /// Fires or changes one of the key's timers.
    Timer(Arc<TimerCommand>),
    /// Retries or deletes one of the key's messages.
    Message(Arc<MessageCommand>),
    /// Stores messages that arrive for keys of the shard.
    Deliver(Arc<Delivery>),
    /// Stores the request as a message for its key, to be passed to the guest later.
    Send,
    /// Passes the request to the guest read-only, without waiting for other calls.
    Query(Arc<QuerySource>),
    /// Passes a WebSocket message to the guest.
    Socket(Arc<SocketContext>),
    /// Handles closed WebSockets of the key.
    SocketsClosed(Arc<ClosedSockets>),
}

impl CallKind {
    /// Returns the trigger under which the call is authorized.
    pub fn trigger(&self, request: &GuestRequest) -> Trigger {
        match self {
            CallKind::Call if request.is_preflight() => Trigger::Preflight,
            CallKind::Query(query) if **query == QuerySource::Admin => Trigger::Manual,
            CallKind::Query(_) if self.is_internal_query() => Trigger::Delivered,
            CallKind::Call | CallKind::Send | CallKind::Query(_) | CallKind::Socket(_) => Trigger::Client,
            CallKind::Timer(command) if command.act == TimerAction::Fire => Trigger::Stored,
            CallKind::SocketsClosed(_) => Trigger::Stored,
            CallKind::Timer(_)
            | CallKind::Sql(_)
            | CallKind::Message(_)
            | CallKind::EditRows(_)
            | CallKind::Replace(_)
            | CallKind::Restore(_)
            | CallKind::Command(_)
            | CallKind::Admin
            | CallKind::Erase => Trigger::Manual,
            CallKind::Deliver(_) => Trigger::Delivered,
        }
    }

    /// Returns the cause to show to operators, or `None` for calls that only enqueue messages, for
    /// internal timers and for an operator's reads.
    pub fn cause(&self) -> Option<CallCause> {
        match self {
            CallKind::Admin | CallKind::Call | CallKind::Query(_) | CallKind::Socket(_) => {
                Some(CallCause::Client)
            }
            CallKind::EditRows(_) | CallKind::Replace(_) | CallKind::Erase => Some(CallCause::Change),
            CallKind::Restore(_) => self.is_edit().then_some(CallCause::Change),
            CallKind::Timer(command) if command.name == MESSAGES => Some(CallCause::Message),
            CallKind::Timer(command) => (!is_internal(&command.name)).then_some(CallCause::Timer),
            CallKind::Sql(command) => command.is_write.then_some(CallCause::Change),
            CallKind::Command(command) => command.is_write().then_some(CallCause::Change),
            CallKind::Message(_) => Some(CallCause::Message),
            CallKind::Deliver(_) | CallKind::Send | CallKind::SocketsClosed(_) => None,
        }
    }

    /// Returns whether the call counts in the workload's statistics. An operator's statements and edits do
    /// not, and a message counts when it runs, not when it is stored.
    pub fn is_application_call(&self) -> bool {
        match self {
            CallKind::Admin
            | CallKind::Call
            | CallKind::Query(_)
            | CallKind::Socket(_)
            | CallKind::SocketsClosed(_) => true,
            CallKind::Timer(command) => command.act == TimerAction::Fire && self.cause().is_some(),
            _ => false,
        }
    }

    /// Returns whether the call only enqueues messages. Such a call needs no guest and waits for no other
    /// call of the key.
    pub fn is_enqueue(&self) -> bool {
        matches!(self, CallKind::Deliver(_) | CallKind::Send)
    }

    /// Returns whether an operator changes the object's values, without its guest.
    pub fn is_edit(&self) -> bool {
        match self {
            CallKind::Restore(request) => matches!(request.action, RestoreAction::Commit { .. }),
            CallKind::Sql(command) => command.is_write,
            _ => matches!(self, CallKind::EditRows(_) | CallKind::Replace(_) | CallKind::Erase),
        }
    }

    /// Returns whether a write fence stops the call's writes. An operator's changes pass, and so do the
    /// timers that complete them. A query writes only the bookkeeping of its feed.
    pub fn obeys_fence(&self) -> bool {
        match self {
            CallKind::Admin
            | CallKind::Call
            | CallKind::Send
            | CallKind::Deliver(_)
            | CallKind::Socket(_)
            | CallKind::SocketsClosed(_) => true,
            CallKind::Timer(command) => command.act == TimerAction::Fire && command.name != RESTORING,
            CallKind::Command(command) => command.is_write(),
            CallKind::Query(_)
            | CallKind::Sql(_)
            | CallKind::Message(_)
            | CallKind::EditRows(_)
            | CallKind::Replace(_)
            | CallKind::Restore(_)
            | CallKind::Erase => false,
        }
    }

    /// Returns whether the call is read-only whatever its method, and runs beside the object's other calls.
    pub fn is_query(&self) -> bool {
        match self {
            CallKind::Query(_) => true,
            CallKind::Sql(command) => !command.is_write,
            CallKind::Command(command) => !command.is_write(),
            _ => false,
        }
    }

    /// Returns whether this is a query that a node makes on behalf of a handler or an admin.
    pub fn is_internal_query(&self) -> bool {
        matches!(self, CallKind::Query(query) if matches!(**query, QuerySource::Object(_) | QuerySource::Admin))
    }

    /// Returns whether a client initiated the call, so that it counts towards the key's limits.
    pub fn is_rate_limited(&self) -> bool {
        match self {
            CallKind::Call | CallKind::Send | CallKind::Socket(_) => true,
            CallKind::Query(query) => {
                matches!(**query, QuerySource::Client | QuerySource::Follower { is_again: false, .. })
            }
            _ => false,
        }
    }

    /// Builds the request to the shard's owner.
    pub fn to_peer_request(&self, call: Call, identity: &Identity) -> PeerRequest {
        let client_call = |call| match identity {
            Identity::Client(credentials) => ClientCall { call, shown: credentials.clone() },
            Identity::Node(_) | Identity::ViaRemovedNode => ClientCall { call, shown: Credentials::Nothing },
        };
        let live = |request| PeerRequest::Live(Box::new(request));
        match self {
            CallKind::Call => PeerRequest::ClientCall(Box::new(client_call(call))),
            CallKind::EditRows(changes) => {
                PeerRequest::EditObject(Box::new(ObjectEdit { call, changes: changes.to_vec() }))
            }
            CallKind::Replace(rows) => {
                PeerRequest::Replace(Box::new(ObjectEdit { call, changes: rows.to_vec() }))
            }
            CallKind::Restore(request) => PeerRequest::RestoreObject(Box::new(RestoreCall {
                call,
                request: RestoreRequest::clone(request),
            })),
            CallKind::Erase => PeerRequest::Erase(call),
            CallKind::Command(command) => {
                PeerRequest::ObjectCommand(Box::new((call, ObjectCommand::clone(command))))
            }
            CallKind::Admin => PeerRequest::AdminCall(call),
            CallKind::Sql(command) => {
                PeerRequest::Sql(Box::new(SqlCall { call, command: SqlCommand::clone(command) }))
            }
            CallKind::Timer(command) => {
                PeerRequest::Timer(Box::new(TimerCall { call, turn: TimerCommand::clone(command) }))
            }
            CallKind::Message(command) => {
                PeerRequest::Message(Box::new(MessageCall { call, turn: **command }))
            }
            CallKind::Deliver(delivery) => {
                PeerRequest::Deliver(Box::new(DeliveryCall { call, delivery: Delivery::clone(delivery) }))
            }
            CallKind::Send => PeerRequest::ClientSend(Box::new(client_call(call))),
            CallKind::Query(query) => {
                live(LiveRequest::Question(client_call(call), QuerySource::clone(query)))
            }
            CallKind::Socket(context) => live(LiveRequest::Socket(client_call(call), **context)),
            CallKind::SocketsClosed(sockets) => {
                live(LiveRequest::SocketEnds(call, ClosedSockets::clone(sockets)))
            }
        }
    }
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
