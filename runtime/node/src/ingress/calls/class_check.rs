//! Runs a class's `authorize` for the requests that the node answers without running a method: a client's
//! message, and a retry that gets a stored reply.

use std::sync::Arc;

use shardloom::calls::outcome::{CallResponse, failure_problem};
use shardloom::calls::request::CallRequest;
use shardloom::calls::task::execute::COUNTED_HEADER;
use shardloom::problem::{Code, Problem};
use shardloom::view::Workload;
use shardloom_protocol::call::{Executed, ReplySource};
use shardloom_protocol::operation::Operation;

use super::interrupt::run_check;
use super::route_call;
use crate::server::NodeServer;

/// The errors of a check that reached no verdict because of the class's own code.
const CRASHES: [Code; 4] = [Code::GuestTrap, Code::GuestLimit, Code::GuestTimeout, Code::Failed];

/// Stores a client's message, unless the class would reject it as a call.
pub(super) async fn send(
    server: &NodeServer,
    version: &Workload,
    bearer: Option<&[u8]>,
    mut call: CallRequest,
) -> Result<CallResponse, Problem> {
    let mut crash = None;
    if is_class(server, version).await? {
        match run_check(server, version, bearer, &call, None).await {
            Ok(rejection @ CallResponse { result: Err(_), .. }) => return Ok(rejection),
            Ok(_) => {}
            // The message outlasts a bug in this version. `authorize` runs again before its method.
            Err(problem) if CRASHES.contains(&problem.code) => crash = Some(problem),
            Err(problem) => return Err(problem.executed(Executed::No)),
        }
        mark_counted(&mut call);
    }
    let response = route_call(server, version, None, bearer, call).await?;
    match crash {
        // The stored ID of an earlier message gives access to its reply.
        Some(problem) if response.location.reply_source == ReplySource::Before => Err(withheld(problem)),
        _ => Ok(response),
    }
}

/// Returns whether [`authorize_replay`] must see the response to a call.
pub(super) fn is_replay(call: &CallRequest, response: &CallResponse) -> bool {
    matches!(call.operation, Operation::Call) && response.location.reply_source == ReplySource::Before
}

/// Fails unless the class would accept the call now. The call was executed in any case.
pub(super) async fn authorize_replay(
    server: &NodeServer,
    version: &Workload,
    bearer: Option<&[u8]>,
    mut call: CallRequest,
) -> Result<(), Problem> {
    if !is_class(server, version).await.map_err(withheld)? {
        return Ok(());
    }
    mark_counted(&mut call);
    let response = run_check(server, version, bearer, &call, None).await.map_err(withheld)?;
    // The code of the class's failure would say that the call was rolled back.
    let rejection = |failure| withheld(Problem { code: Code::KeyReused, ..failure_problem(failure) });
    response.result.map(drop).map_err(rejection)
}

fn withheld(problem: Problem) -> Problem {
    let detail = format!("the call was executed earlier, but its reply is withheld: {}", problem.detail);
    Problem { detail, ..problem.executed(Executed::Unknown) }
}

async fn is_class(server: &NodeServer, version: &Workload) -> Result<bool, Problem> {
    server.guests.is_class(&version.spec).await.map_err(|error| {
        Problem::new(
            Code::ShardUnavailable,
            format!("cannot read the component of {}: {error}", version.name),
        )
    })
}

fn mark_counted(call: &mut CallRequest) {
    Arc::make_mut(&mut call.request).headers.push((COUNTED_HEADER.to_owned(), true.to_string()));
}
