//! The kinds of call that a shard task executes.

use std::sync::Arc;

use shardloom_api::location::CallCause;
use shardloom_control::FormatLevel;
use shardloom_objects::timers::{MESSAGES, is_internal};
use shardloom_protocol::call::{Call, GuestRequest};
use shardloom_protocol::credentials::{ClientCall, Credentials};
use shardloom_protocol::live::{ClosedSockets, LiveRequest, QuerySource, SocketContext};
use shardloom_protocol::messages::{Delivery, DeliveryCall, MessageCall, MessageCommand};
use shardloom_protocol::objects::{ObjectEdit, RowChanges};
use shardloom_protocol::peer::PeerRequest;
use shardloom_protocol::timers::{TimerAction, TimerCall, TimerCommand};

use crate::access::{Identity, OWNER_AUTH_SINCE, Trigger};

/// The operation that a call performs.
#[derive(Clone, Debug, Default)]
pub enum CallKind {
    /// Passes the request to the guest.
    #[default]
    Call,
    /// Changes rows of the object, at an operator's request.
    EditRows(Arc<RowChanges>),
    /// Replaces all rows of the object, at an operator's request.
    Replace(Arc<RowChanges>),
    /// Erases the object, at an operator's request.
    Erase,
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
            CallKind::Timer(turn) if turn.act == TimerAction::Fire => Trigger::Stored,
            CallKind::SocketsClosed(_) => Trigger::Stored,
            CallKind::Timer(_)
            | CallKind::Message(_)
            | CallKind::EditRows(_)
            | CallKind::Replace(_)
            | CallKind::Erase => Trigger::Manual,
            CallKind::Deliver(_) => Trigger::Delivered,
        }
    }

    /// Returns the cause to show to operators, or `None` for calls that only enqueue messages and for
    /// internal timers.
    pub fn cause(&self) -> Option<CallCause> {
        match self {
            CallKind::Call | CallKind::Query(_) | CallKind::Socket(_) => Some(CallCause::Client),
            CallKind::EditRows(_) | CallKind::Replace(_) | CallKind::Erase => Some(CallCause::Change),
            CallKind::Timer(turn) if turn.name == MESSAGES => Some(CallCause::Message),
            CallKind::Timer(turn) => (!is_internal(&turn.name)).then_some(CallCause::Timer),
            CallKind::Message(_) => Some(CallCause::Message),
            CallKind::Deliver(_) | CallKind::Send | CallKind::SocketsClosed(_) => None,
        }
    }

    /// Returns whether the call only enqueues messages. Such a call needs no guest and waits for no other
    /// call of the key.
    pub fn is_enqueue(&self) -> bool {
        matches!(self, CallKind::Deliver(_) | CallKind::Send)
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
    pub fn to_peer_request(&self, call: Call, identity: &Identity, formats: FormatLevel) -> PeerRequest {
        let shown = |call| match identity {
            Identity::Client(shown) => ClientCall { call, shown: shown.clone() },
            Identity::PreAuthorized(_) | Identity::Node(_) => {
                ClientCall { call, shown: Credentials::Nothing }
            }
        };
        let live = |request| PeerRequest::Live(Box::new(request));
        match self {
            CallKind::Call | CallKind::Send if formats >= OWNER_AUTH_SINCE => {
                let shown = Box::new(shown(call));
                if matches!(self, CallKind::Send) {
                    PeerRequest::ClientSend(shown)
                } else {
                    PeerRequest::ClientCall(shown)
                }
            }
            CallKind::Call => PeerRequest::Call(call),
            CallKind::EditRows(changes) => {
                PeerRequest::EditObject(Box::new(ObjectEdit { call, changes: changes.to_vec() }))
            }
            CallKind::Replace(rows) => {
                PeerRequest::Replace(Box::new(ObjectEdit { call, changes: rows.to_vec() }))
            }
            CallKind::Erase => PeerRequest::Erase(call),
            CallKind::Timer(turn) => {
                PeerRequest::Timer(Box::new(TimerCall { call, turn: TimerCommand::clone(turn) }))
            }
            CallKind::Message(turn) => PeerRequest::Message(Box::new(MessageCall { call, turn: **turn })),
            CallKind::Deliver(delivery) => {
                PeerRequest::Deliver(Box::new(DeliveryCall { call, delivery: Delivery::clone(delivery) }))
            }
            CallKind::Send => PeerRequest::Send(call),
            CallKind::Query(query) => live(LiveRequest::Question(shown(call), QuerySource::clone(query))),
            CallKind::Socket(turn) => live(LiveRequest::Socket(shown(call), **turn)),
            CallKind::SocketsClosed(ends) => live(LiveRequest::SocketEnds(call, ClosedSockets::clone(ends))),
        }
    }
}
