//! Asks the handler whether a call may interrupt its object. Otherwise a caller that the handler would reject
//! could still abort the object's calls.

use std::sync::Arc;

use shardloom::calls::outcome::CallResponse;
use shardloom::calls::request::{CHECKED_INTERRUPT_HEADER, CallRequest};
use shardloom::calls::task::FROM_HEADER;
use shardloom::problem::Problem;
use shardloom::view::Workload;
use shardloom_objects::sockets;
use shardloom_protocol::call::Executed;
use shardloom_protocol::live::{QuerySource, SocketHook, SocketId};
use shardloom_protocol::operation::Operation;

use super::route_call;
use crate::server::NodeServer;

/// The header that marks the query.
const CHECK_HEADER: &str = "shardloom-interrupt";
/// The reply that makes a socket's message an interrupt.
pub(super) const APPROVAL: &str = "true";

/// Returns the headers that turn a call, or a message of `socket`, into its check.
pub(super) fn check_headers(socket: Option<SocketId>) -> impl Iterator<Item = (String, String)> {
    let sender = socket.map(|socket| (FROM_HEADER.to_owned(), sockets::sender(socket)));
    sender.into_iter().chain([(CHECK_HEADER.to_owned(), "check".to_owned())])
}

/// Runs the call as a query, and marks it as an interrupt if that succeeds. Otherwise returns the query's
/// result, which is then the call's. A socket's message runs in any case, and interrupts only if the
/// query returns `true`.
pub(super) async fn check(
    server: &NodeServer,
    version: &Workload,
    bearer: Option<&[u8]>,
    call: &mut CallRequest,
) -> Option<Result<CallResponse, Problem>> {
    let socket = match &call.operation {
        Operation::Call => None,
        Operation::Socket(context)
            if SocketHook::from_headers(&call.request.headers) == Some(SocketHook::Message) =>
        {
            Some(context.socket)
        }
        _ => return None,
    };
    match run_check(server, version, bearer, call, socket).await {
        Ok(CallResponse { result: Ok(reply), .. }) if socket.is_none() || reply.body == APPROVAL => {
            let header = (CHECKED_INTERRUPT_HEADER.to_owned(), true.to_string());
            Arc::make_mut(&mut call.request).headers.push(header);
            None
        }
        _ if socket.is_some() => None,
        rejection => Some(rejection.map_err(|problem| problem.executed(Executed::No))),
    }
}

/// Runs a call as a query, in which a class only authorizes the caller and validates the arguments.
pub(super) async fn run_check(
    server: &NodeServer,
    version: &Workload,
    bearer: Option<&[u8]>,
    call: &CallRequest,
    socket: Option<SocketId>,
) -> Result<CallResponse, Problem> {
    let open_query = server.router.register_call();
    let operation = Operation::Query(Arc::new(QuerySource::Client));
    // The query's reply must not count against the call's reservation.
    let mut query = CallRequest { id: open_query.id(), operation, in_flight: None, ..call.clone() };
    Arc::make_mut(&mut query.request).headers.extend(check_headers(socket));
    route_call(server, version, None, bearer, query).await
}
