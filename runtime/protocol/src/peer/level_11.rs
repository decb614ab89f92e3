//! Translates between [`ForwardedOperation`] and the requests of 0.2.0, which has a variant for each
//! operation. They are used until a cluster reaches format level 12.

use std::sync::Arc;

use super::PeerRequest;
use crate::call::Call;
use crate::credentials::{ClientCall, Credentials};
use crate::live::LiveRequest;
use crate::messages::{DeliveryCall, MessageCall};
use crate::objects::{ObjectEdit, RestoreCall};
use crate::operation::{ForwardedOperation, Operation};
use crate::sql::SqlCall;
use crate::timers::TimerCall;

impl ForwardedOperation {
    /// Returns the request that 0.2.0 understands.
    pub fn into_level_11(self) -> PeerRequest {
        let ForwardedOperation { call, credentials, operation } = self;
        let client = |call| ClientCall { call, shown: credentials };
        let live = |request| PeerRequest::Live(Box::new(request));
        match operation {
            Operation::Call => PeerRequest::ClientCall(Box::new(client(call))),
            Operation::Admin => PeerRequest::AdminCall(call),
            Operation::Query(source) => {
                live(LiveRequest::Question(client(call), Arc::unwrap_or_clone(source)))
            }
            Operation::Socket(context) => live(LiveRequest::Socket(client(call), *context)),
            Operation::SocketsClosed(sockets) => {
                live(LiveRequest::SocketEnds(call, Arc::unwrap_or_clone(sockets)))
            }
            Operation::Timer(command) => {
                PeerRequest::Timer(Box::new(TimerCall { call, turn: Arc::unwrap_or_clone(command) }))
            }
            Operation::Send => PeerRequest::ClientSend(Box::new(client(call))),
            Operation::Deliver(delivery) => PeerRequest::Deliver(Box::new(DeliveryCall {
                call,
                delivery: Arc::unwrap_or_clone(delivery),
            })),
            Operation::Message(command) => {
                PeerRequest::Message(Box::new(MessageCall { call, turn: *command }))
            }
            Operation::EditRows(changes) => {
                PeerRequest::EditObject(Box::new(ObjectEdit { call, changes: Arc::unwrap_or_clone(changes) }))
            }
            Operation::Replace(rows) => {
                PeerRequest::Replace(Box::new(ObjectEdit { call, changes: Arc::unwrap_or_clone(rows) }))
            }
            Operation::Restore(request) => {
                let request = Arc::unwrap_or_clone(request);
                PeerRequest::RestoreObject(Box::new(RestoreCall { call, request }))
            }
            Operation::Erase => PeerRequest::Erase(call),
            Operation::Sql(command) => {
                PeerRequest::Sql(Box::new(SqlCall { call, command: Arc::unwrap_or_clone(command) }))
            }
            Operation::Command(command) => {
                PeerRequest::ObjectCommand(Box::new((call, Arc::unwrap_or_clone(command))))
            }
        }
    }
}

/// Turns a request that carries an operation into [`PeerRequest::Operation`]. Others are unchanged.
pub(super) fn upgrade(request: PeerRequest) -> PeerRequest {
    let from_client = |ClientCall { call, shown }, operation| {
        PeerRequest::Operation(Box::new(ForwardedOperation { call, credentials: shown, operation }))
    };
    let from_node =
        |call: Call, operation| from_client(ClientCall { call, shown: Credentials::Nothing }, operation);
    match request {
        PeerRequest::ClientCall(client) => from_client(*client, Operation::Call),
        PeerRequest::ClientSend(client) => from_client(*client, Operation::Send),
        PeerRequest::AdminCall(call) => from_node(call, Operation::Admin),
        PeerRequest::Timer(timer) => from_node(timer.call, Operation::Timer(Arc::new(timer.turn))),
        PeerRequest::Deliver(it) => from_node(it.call, Operation::Deliver(Arc::new(it.delivery))),
        PeerRequest::Message(message) => from_node(message.call, Operation::Message(Arc::new(message.turn))),
        PeerRequest::EditObject(edit) => from_node(edit.call, Operation::EditRows(Arc::new(edit.changes))),
        PeerRequest::Replace(edit) => from_node(edit.call, Operation::Replace(Arc::new(edit.changes))),
        PeerRequest::RestoreObject(it) => from_node(it.call, Operation::Restore(Arc::new(it.request))),
        PeerRequest::Erase(call) => from_node(call, Operation::Erase),
        PeerRequest::Sql(sql) => from_node(sql.call, Operation::Sql(Arc::new(sql.command))),
        PeerRequest::ObjectCommand(request) => from_node(request.0, Operation::Command(Arc::new(request.1))),
        PeerRequest::Live(request) => match *request {
            LiveRequest::Question(client, source) => from_client(client, Operation::Query(Arc::new(source))),
            LiveRequest::Socket(client, context) => from_client(client, Operation::Socket(Arc::new(context))),
            LiveRequest::SocketEnds(call, sockets) => {
                from_node(call, Operation::SocketsClosed(Arc::new(sockets)))
            }
            request => PeerRequest::Live(Box::new(request)),
        },
        request => request,
    }
}
