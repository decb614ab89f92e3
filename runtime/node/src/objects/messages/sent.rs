//! What has become of a message that a client has sent.

use std::time::Duration;

use shardloom_host::{StateError, StateView};
use shardloom_objects::messages::{Arrived, GIVEN_UP, WAITING, decode, of_row, row};
use shardloom_objects::replies::{Idempotent, Known};
use shardloom_protocol::messages::{SentAsk, SentFate};
use shardloom_protocol::peer::{PeerReply, PeerRequest, TransferRefusal};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Class;
use tokio::time::{Instant, sleep};

use crate::calls::opened_states::Opened;
use crate::calls::shared_rows::WAITING_MAX;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// The pause between two looks for somebody who waits: as long as a person does not notice.
const LOOKS_EVERY: Duration = Duration::from_millis(50);
/// How long the owner may take to answer one poll, including a change to a relay.
const OWNER_TIMEOUT: Duration = Duration::from_secs(5);
/// Messages of a key that are read at once.
const PAGE: (usize, usize) = (100, 1 << 20);

/// Says what has become of a message, at the latest at `until`, and before that as soon as it does not wait
/// any more.
///
/// # Errors
/// There is no such workload, or the shard is not served now.
pub async fn fate(
    server: &NodeServer,
    (workload, key, ticket): (&str, &str, u64),
    until: Instant,
) -> Result<SentFate, Problem> {
    loop {
        let fate = look(server, (workload, key, ticket)).await;
        let is_left = Instant::now() + LOOKS_EVERY < until;
        match fate {
            Ok(SentFate::Waits(_)) if is_left => {}
            // Its next owner knows.
            Err(problem) if is_left && problem.code == Code::Resharding => {}
            fate => return fate,
        }
        sleep(LOOKS_EVERY).await;
    }
}

async fn look(server: &NodeServer, (workload, key, ticket): (&str, &str, u64)) -> Result<SentFate, Problem> {
    let view = server.cluster.view();
    let unknown = || Problem::unknown_workload(&view, workload);
    let shard = server.router.place(&view, view.workloads.get(workload).ok_or_else(unknown)?, key).await?;
    let ask = SentAsk { workload: workload.to_owned(), key: key.to_owned(), shard, ticket };
    let fate = match view.map.owner(shard) {
        Some(owner) if owner == view.this_node => own_fate(server, &ask).await,
        Some(owner) => ask_owner(server, owner, ask).await.unwrap_or(Err(TransferRefusal::NotServed)),
        None => Err(TransferRefusal::NotServed),
    };
    fate.map_err(|refusal| {
        let words = format!("cannot read the message's status on shard {shard} ({refusal:?}): try again");
        Problem::new(Code::Resharding, words)
    })
}

/// Takes the same path as the call that sent the message, through a relay if necessary.
async fn ask_owner(
    server: &NodeServer,
    owner: NodeId,
    ask: SentAsk,
) -> Option<Result<SentFate, TransferRefusal>> {
    let (request, deadline) = (PeerRequest::Sent(ask).encode().ok()?, Instant::now() + OWNER_TIMEOUT);
    let reply =
        server.router.detours.request(&server.cluster, (owner, Class::Control), request, deadline).await;
    match PeerReply::decode(&reply.ok()?) {
        Ok(PeerReply::Sent(fate)) => Some(fate),
        _ => None,
    }
}

/// The same for a shard that this node owns.
///
/// # Errors
/// It does not serve the shard, or cannot read its state.
pub async fn own_fate(server: &NodeServer, ask: &SentAsk) -> Result<SentFate, TransferRefusal> {
    let permit = server.cluster.enter(ask.shard).map_err(|_| TransferRefusal::NotServed)?;
    let opened = server.router.opened(ask.shard, &ask.workload).ok_or(TransferRefusal::NotServed)?;
    let fate = read(&opened, ask).map_err(|error| TransferRefusal::Failed(error.to_string()))?;
    opened.state.await_commit(opened.state.last()).await?;
    if permit.may_answer() { Ok(fate) } else { Err(TransferRefusal::NotServed) }
}

fn read(opened: &Opened, ask: &SentAsk) -> Result<SentFate, StateError> {
    let state = &*opened.view;
    // Whoever waits asks again and again: the key's messages are searched once.
    let number = opened.awaited().get(&ask.ticket).copied();
    if let Some(number) = number
        && let Some(message) = state.get(&row(WAITING, &ask.key, number))?
    {
        return Ok(SentFate::Waits(decode::<Arrived>(&message)?.trouble));
    }
    opened.awaited().remove(&ask.ticket);
    if let Some((number, message)) = find(state, ask, WAITING)? {
        let mut awaited = opened.awaited();
        if awaited.len() >= WAITING_MAX {
            awaited.clear();
        }
        awaited.insert(ask.ticket, number);
        return Ok(SentFate::Waits(message.trouble));
    }
    let known = Idempotent::of_message(&ask.key, ask.ticket).look_up(state)?;
    if let Known::Replied(_, reply) = known {
        return Ok(SentFate::Done(reply));
    }
    let given_up = find(state, ask, GIVEN_UP)?;
    Ok(given_up
        .map_or(SentFate::Unknown, |(_, message)| SentFate::GivenUp(message.trouble.unwrap_or_default())))
}

/// The message of that ticket and its number, if it is among those of this kind.
fn find(state: &dyn StateView, ask: &SentAsk, kind: u8) -> Result<Option<(u64, Arrived)>, StateError> {
    let (mut start, end) = (row(kind, &ask.key, 0), [&[kind], ask.key.as_bytes(), &[1]].concat());
    loop {
        let rows = state.scan(&start, Some(&end), PAGE.0, PAGE.1)?;
        let Some((last, _)) = rows.last() else { return Ok(None) };
        start = [&last[..], &[0]].concat().into();
        for (row, message) in rows {
            let message: Arrived = decode(&message)?;
            if message.ticket == Some(ask.ticket) {
                return Ok(of_row(&row).map(|(_, number)| (number, message)));
            }
        }
    }
}
