//! The operations that run on a shard's owner, and the table of their traits.
//!
//! To add one, add a variant at the end of [`Operation`] and a row to [`Operation::traits`]. Routing,
//! forwarding, authorization and queueing read the row, so the owner needs only the code that executes it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::call::{Call, GuestRequest};
use crate::credentials::Credentials;
use crate::live::{ClosedSockets, QuerySource, SocketContext};
use crate::messages::{Delivery, MessageCommand};
use crate::objects::{ObjectCommand, RestoreAction, RestoreRequest, RowChanges};
use crate::sql::SqlCommand;
use crate::timers::{MESSAGES, RESTORING, TimerAction, TimerCommand, is_internal};

/// The action that a call performs on its shard's owner. Variants are encoded by position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Passes the request to the guest.
    #[default]
    Call,
    /// Passes an admin's request to the guest, whatever callers the workload accepts.
    Admin,
    /// Passes the request to the guest read-only, without waiting for other calls.
    Query(Arc<QuerySource>),
    /// Passes a WebSocket message to the guest.
    Socket(Arc<SocketContext>),
    /// Handles closed WebSockets of the key.
    SocketsClosed(Arc<ClosedSockets>),
    /// Fires or changes one of the key's timers.
    Timer(Arc<TimerCommand>),
    /// Stores the request as a message for its key, to be passed to the guest later.
    Send,
    /// Stores messages that arrive for keys of the shard.
    Deliver(Arc<Delivery>),
    /// Retries or deletes one of the key's messages.
    Message(Arc<MessageCommand>),
    /// Changes rows of the object.
    EditRows(Arc<RowChanges>),
    /// Replaces all rows of the object.
    Replace(Arc<RowChanges>),
    /// Runs a request of the object's staged restore.
    Restore(Arc<RestoreRequest>),
    /// Erases the object.
    Erase,
    /// Runs a statement on the object's database.
    Sql(Arc<SqlCommand>),
    /// Runs the object's migrations, or reads its history.
    Command(Arc<ObjectCommand>),
}

/// An operation on its way to the shard's owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedOperation {
    pub call: Call,
    /// Checked only if the trigger is [`Trigger::Client`]. The forwarding node answers for the others.
    pub credentials: Credentials,
    pub operation: Operation,
}

/// One row of the table of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traits {
    pub family: Family,
    pub trigger: Trigger,
    pub queue: Queue,
    pub fence: Fence,
    pub rate: Rate,
}

/// The party whose work an operation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// The application's. It counts in the workload's statistics.
    Guest,
    Operator,
    /// The runtime's. A message counts as the application's when it runs, not when it is stored.
    Internal,
}

/// The reason that a component runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    /// A client makes a call or sends a message.
    Client,
    /// A client requests the status of its message.
    MessageStatus,
    /// A gateway lists the keys of the workload's objects.
    KeyListing,
    /// A client's message is executed, possibly by a different version than the one that accepted it.
    ClientMessage,
    /// A CORS preflight request. Anyone may send one, because the component's writes are discarded.
    Preflight,
    /// A timer or a received message is due. It was authorized when it was stored. Client messages are
    /// authorized again.
    Stored,
    /// Messages or a query from another workload. Its grants were checked when it sent them.
    Delivered,
    /// An operator changes rows, timers or messages. The API operation has already checked the role.
    Manual,
}

/// The place where an operation waits for its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// Behind the object's other calls.
    Object,
    /// Ahead of them. It changes the object's values without its guest.
    Edits,
    /// Beside them. It is read-only whatever its method.
    Queries,
    /// Apart from them. It only stores messages, and needs no guest.
    Arrivals,
}

/// The effect of a write fence. An operator's changes pass, and so do the timers that complete them. A query
/// writes only the bookkeeping of its feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fence {
    Stops,
    Passes,
}

/// Whether an operation counts towards its key's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rate {
    Limited,
    Free,
}

impl Operation {
    #[inline]
    pub fn traits(&self) -> Traits {
        use Family::{Guest, Internal, Operator};
        use Fence::{Passes, Stops};
        use Queue::{Arrivals, Edits, Object, Queries};
        use Rate::{Free, Limited};
        use Trigger::{Client, Delivered, Manual, Stored};

        let (family, trigger, queue, fence, rate) = match self {
            Operation::Call | Operation::Socket(_) => (Guest, Client, Object, Stops, Limited),
            Operation::Admin => (Guest, Manual, Object, Stops, Free),
            Operation::Query(source) => match **source {
                QuerySource::Follower { is_again: true, .. } => (Guest, Client, Queries, Passes, Free),
                QuerySource::Client | QuerySource::Follower { .. } => {
                    (Guest, Client, Queries, Passes, Limited)
                }
                QuerySource::Object(_) => (Guest, Delivered, Queries, Passes, Free),
                QuerySource::Admin => (Guest, Manual, Queries, Passes, Free),
            },
            Operation::SocketsClosed(_) => (Guest, Stored, Object, Stops, Free),
            Operation::Timer(command) => match command.name.as_str() {
                _ if command.act != TimerAction::Fire => (Operator, Manual, Object, Passes, Free),
                RESTORING => (Internal, Stored, Object, Passes, Free),
                name if is_internal(name) && name != MESSAGES => (Internal, Stored, Object, Stops, Free),
                _ => (Guest, Stored, Object, Stops, Free),
            },
            Operation::Send => (Internal, Client, Arrivals, Stops, Limited),
            Operation::Deliver(_) => (Internal, Delivered, Arrivals, Stops, Free),
            Operation::Message(_) => (Operator, Manual, Object, Passes, Free),
            Operation::EditRows(_) | Operation::Replace(_) | Operation::Erase => {
                (Operator, Manual, Edits, Passes, Free)
            }
            Operation::Restore(request) => match request.action {
                RestoreAction::Commit { .. } => (Operator, Manual, Edits, Passes, Free),
                _ => (Operator, Manual, Object, Passes, Free),
            },
            Operation::Sql(command) if command.is_write => (Operator, Manual, Edits, Passes, Free),
            Operation::Command(command) if command.is_write() => (Operator, Manual, Object, Stops, Free),
            Operation::Sql(_) | Operation::Command(_) => (Operator, Manual, Queries, Passes, Free),
        };
        Traits { family, trigger, queue, fence, rate }
    }

    /// Returns the trigger under which the operation is authorized.
    pub fn trigger(&self, request: &GuestRequest) -> Trigger {
        match self {
            Operation::Call if request.is_preflight() => Trigger::Preflight,
            _ => self.traits().trigger,
        }
    }

    pub fn is_application_call(&self) -> bool {
        self.traits().family == Family::Guest
    }

    pub fn is_enqueue(&self) -> bool {
        self.traits().queue == Queue::Arrivals
    }

    pub fn is_edit(&self) -> bool {
        self.traits().queue == Queue::Edits
    }

    pub fn is_query(&self) -> bool {
        self.traits().queue == Queue::Queries
    }

    /// Returns whether this is a query that a node makes on behalf of a handler or an admin.
    pub fn is_internal_query(&self) -> bool {
        matches!(self, Operation::Query(_)) && self.traits().trigger != Trigger::Client
    }

    pub fn obeys_fence(&self) -> bool {
        self.traits().fence == Fence::Stops
    }

    pub fn is_rate_limited(&self) -> bool {
        self.traits().rate == Rate::Limited
    }
}
