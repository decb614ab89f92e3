//! Asks the handler whether a call may interrupt its object. Otherwise a caller that the handler would reject
//! could still abort the object's calls.

use std::sync::Arc;

use shardloom_protocol::call::Executed;
use shardloom_protocol::live::QuerySource;

use super::route_call;
use crate::calls::outcome::CallResponse;
use crate::calls::request::{CHECKED_INTERRUPT_HEADER, CallKind, CallRequest};
use crate::problem::Problem;
use crate::server::NodeServer;
use crate::view::Workload;

/// The header that marks the query.
const CHECK_HEADER: &str = "shardloom-interrupt";

/// Runs the call as a query, and marks it as an interrupt if that succeeds. Otherwise returns the query's
/// result, which is then the call's.
pub(super) async fn check(
    server: &NodeServer,
    version: &Workload,
    bearer: Option<&[u8]>,
    call: &mut CallRequest,
) -> Option<Result<CallResponse, Problem>> {
    let open_query = server.router.register_call();
    let kind = CallKind::Query(Arc::new(QuerySource::Client));
    // The query's reply must not count against the call's reservation.
    let mut query = CallRequest { id: open_query.id(), kind, in_flight: None, ..call.clone() };
    Arc::make_mut(&mut query.request).headers.push((CHECK_HEADER.to_owned(), "check".to_owned()));
    match route_call(server, version, None, bearer, query).await {
        Ok(CallResponse { result: Ok(_), .. }) => {
            let header = (CHECKED_INTERRUPT_HEADER.to_owned(), true.to_string());
            Arc::make_mut(&mut call.request).headers.push(header);
            None
        }
        rejection => Some(rejection.map_err(|problem| problem.executed(Executed::No))),
    }
}
