//! Handles calls with streamed bodies that cannot be routed like other calls. Their bodies can be read only
//! once, and cannot be forwarded below format level 8.

use bytes::Bytes;
use shardloom_protocol::call::{Executed, GuestReply, ReplySource};

use crate::calls::attempt::Attempt;
use crate::calls::outcome::{CallLocation, CallResponse};
use crate::calls::route_state::{CallRequest, RouteState, ShardOwner};
use crate::problem::{Code, Problem};
use crate::view::{View, Workload};

/// A redirect that preserves the method and body.
const STATUS_TEMPORARY_REDIRECT: u16 = 307;

/// Returns the error for a call whose bodies were consumed before its response started. This node cannot
/// retry such a call.
pub fn consumed_body_error(routing: &RouteState) -> Option<Problem> {
    routing.call.bodies.as_ref().filter(|exchange| exchange.is_taken())?;
    Some(match routing.attempt {
        Attempt::First => {
            let lost = "the shard moved before the response started, and the call was rolled back: retry \
                the request";
            Problem::new(Code::Resharding, lost).executed(Executed::RolledBack)
        }
        Attempt::Repeated => {
            let lost =
                "the shard moved just before the response started: the call's writes may have been committed";
            Problem::new(Code::OwnerLost, lost)
        }
    })
}

/// Redirects the caller to the shard's owner, which can read the body. Fails with `shard-unavailable` if the
/// owner's address is unknown.
pub fn redirect_to_owner(
    view: &View,
    owner: ShardOwner,
    workload: &Workload,
    call: &CallRequest,
) -> Result<CallResponse, Problem> {
    let ShardOwner { shard, node, epoch } = owner;
    let address = view.members.get(&node).map(|member| &member.http).filter(|address| !address.is_empty());
    let (Some(address), Some(exchange)) = (address, &call.bodies) else {
        let message = format!("this node does not know the address of node {node}, which owns shard {shard}");
        return Err(Problem::new(Code::ShardUnavailable, message).with_epoch(epoch));
    };
    let is_tls = call.request.http.as_ref().is_some_and(|target| target.tls);
    let scheme = if is_tls { "https" } else { "http" };
    let location = format!("{scheme}://{address}{}", exchange.path_and_query());
    let reply = GuestReply {
        status: STATUS_TEMPORARY_REDIRECT,
        headers: vec![("location".to_owned(), location)],
        body: Bytes::new(),
    };
    let call_location =
        CallLocation { node, shard, epoch, version: workload.version, given: ReplySource::Now };
    Ok(CallResponse { location: call_location, result: Ok(reply) })
}
