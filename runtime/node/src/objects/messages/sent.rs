//! Looks up the status of a message that a client has sent.

use std::time::Duration;

use shardloom::calls::shared_rows::WAITING_MAX;
use shardloom::calls::state_handles::StateHandle;
use shardloom::problem::{Code, Problem};
use shardloom_host::{StateError, StateView};
use shardloom_objects::messages::{DEAD_LETTER, InboxMessage, PENDING, decode, parse_inbox_row, row};
use shardloom_objects::replies::{IdempotencyStatus, IdempotentCall};
use shardloom_protocol::messages::{SentStatus, SentStatusRequest};
use shardloom_protocol::peer::{TransferError, rpc};
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep};

use crate::server::NodeServer;

/// Interval between polls for a waiting client. Too short for a user to notice.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time allowed for the owner to answer one poll, including a switch to a relay.
const OWNER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of a key's messages per scan.
const SCAN_ROWS_MAX: usize = 100;
/// Maximum total size of the messages per scan.
const SCAN_BYTES_MAX: usize = 1 << 20;

/// Returns a message's status as soon as it is no longer queued, or at `deadline` at the latest. Fails if the
/// workload does not exist or the shard is not being served.
pub async fn wait_for_status(
    server: &NodeServer,
    workload: &str,
    key: &str,
    message_id: u64,
    deadline: Instant,
) -> Result<SentStatus, Problem> {
    loop {
        let status = poll_status(server, workload, key, message_id).await;
        let has_time = Instant::now() + POLL_INTERVAL < deadline;
        match status {
            Ok(SentStatus::Waits(_)) if has_time => {}
            // The next owner will know.
            Err(problem) if has_time && problem.code == Code::Resharding => {}
            status => return status,
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn poll_status(
    server: &NodeServer,
    workload: &str,
    key: &str,
    message_id: u64,
) -> Result<SentStatus, Problem> {
    let view = server.cluster.view();
    let unknown = || Problem::unknown_workload(&view, workload);
    let shard =
        server.router.shard_for_key(&view, view.workloads.get(workload).ok_or_else(unknown)?, key).await?;
    let params =
        SentStatusRequest { workload: workload.to_owned(), key: key.to_owned(), shard, ticket: message_id };
    let status = match view.map.owner(shard) {
        Some(owner) if owner == view.this_node => local_status(server, &params).await,
        Some(owner) => {
            let (request, deadline) = (rpc::SentStatus(params), Instant::now() + OWNER_TIMEOUT);
            let reply = server.rpc_with_relay(owner, TrafficClass::Control, request, deadline).await;
            reply.unwrap_or(Err(TransferError::NotServed))
        }
        None => Err(TransferError::NotServed),
    };
    status.map_err(|rejection| {
        let detail = format!("cannot read the message's status on shard {shard} ({rejection:?}): try again");
        Problem::new(Code::Resharding, detail)
    })
}

/// Returns a message's status. Fails unless this node serves the shard.
pub async fn local_status(
    server: &NodeServer,
    params: &SentStatusRequest,
) -> Result<SentStatus, TransferError> {
    let permit = server.cluster.enter(params.shard).map_err(|_| TransferError::NotServed)?;
    let handle =
        server.router.state_handle(params.shard, &params.workload).ok_or(TransferError::NotServed)?;
    let status = read_status(&handle, params).map_err(|error| TransferError::Failed(error.to_string()))?;
    handle.state.await_commit(handle.state.last_write_position()).await?;
    if permit.may_reply() { Ok(status) } else { Err(TransferError::NotServed) }
}

fn read_status(handle: &StateHandle, params: &SentStatusRequest) -> Result<SentStatus, StateError> {
    let state = &*handle.view;
    // A waiting client polls repeatedly, so cache the message's number and scan the key's messages only once.
    let number = handle.awaited_messages().get(&params.ticket).copied();
    if let Some(number) = number
        && let Some(message) = state.get(&row(PENDING, &params.key, number))?
    {
        return Ok(SentStatus::Waits(decode::<InboxMessage>(&message)?.trouble));
    }
    handle.awaited_messages().remove(&params.ticket);
    if let Some((number, message)) = find(state, params, PENDING)? {
        let mut awaited_messages = handle.awaited_messages();
        if awaited_messages.len() >= WAITING_MAX {
            awaited_messages.clear();
        }
        awaited_messages.insert(params.ticket, number);
        return Ok(SentStatus::Waits(message.trouble));
    }
    let record = IdempotentCall::for_message(&params.key, params.ticket).look_up(state)?;
    if let IdempotencyStatus::Replied(_, reply) = record {
        return Ok(SentStatus::Done(reply));
    }
    let dead_letter = find(state, params, DEAD_LETTER)?;
    Ok(dead_letter
        .map_or(SentStatus::Unknown, |(_, message)| SentStatus::GivenUp(message.trouble.unwrap_or_default())))
}

/// Returns the message with the requested ID, and its number, if it is among the rows of this kind.
fn find(
    state: &dyn StateView,
    params: &SentStatusRequest,
    kind: u8,
) -> Result<Option<(u64, InboxMessage)>, StateError> {
    let (mut start, end) = (row(kind, &params.key, 0), [&[kind], params.key.as_bytes(), &[1]].concat());
    loop {
        let rows = state.scan(&start, Some(&end), SCAN_ROWS_MAX, SCAN_BYTES_MAX)?;
        let Some((last, _)) = rows.last() else { return Ok(None) };
        start = [&last[..], &[0]].concat().into();
        for (row, message) in rows {
            let message: InboxMessage = decode(&message)?;
            if message.ticket == Some(params.ticket) {
                return Ok(parse_inbox_row(&row).map(|(_, number)| (number, message)));
            }
        }
    }
}
