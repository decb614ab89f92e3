//! What messages there are for a workload, read from the owners of its shards, and changing one in its key's
//! turn.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use shardloom_api::messages::{Act, Acted, CHANGES_MAX, Change, ListQuery, Message as Shown, Messages};
use shardloom_host::StateError;
use shardloom_objects::messages::{Arrived, GIVEN_UP, WAITING, decode, of_row, row};
use shardloom_objects::waits::Standing;
use shardloom_protocol::messages::{MessageAct, MessageFound, MessageTurn, MessagesAsk, MessagesFound};
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_protocol::waits::Wait;
use shardloom_sharding::ids::NodeId;

use crate::access::AllowedAct;
use crate::calls::errand::Errand;
use crate::calls::router::find_workload::{self, check_not_restoring};
use crate::cluster::state::ShardState;
use crate::objects::bytes_as_text::escaped;
use crate::objects::in_turn;
use crate::objects::inspect::told;
use crate::objects::paging::{self, Row};
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// Messages of one page: with the longest bodies, still one reply between nodes.
const MESSAGES_MAX: usize = 1_000;
/// Messages of a page for which no number was given.
const MESSAGES_DEFAULT: usize = 100;

impl Row for MessageFound {
    type Place = (String, u64);

    fn place(&self) -> (String, u64) {
        (self.key.clone(), self.number)
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.method.len() + self.body.len()
    }
}

/// A page of the messages for a workload, over all shards, by key and number.
///
/// # Errors
/// The workload does not exist, or is being restored.
pub async fn list(server: &NodeServer, name: &str, query: ListQuery) -> Result<Messages, Problem> {
    let view = server.cluster.view();
    find_workload::workload(&view, name)?;
    let limit = query.limit.unwrap_or(MESSAGES_DEFAULT).clamp(1, MESSAGES_MAX);
    let after = query.after_key.map(|key| (key, query.after_number.unwrap_or_default()));
    let ask =
        MessagesAsk { workload: name.to_owned(), key: query.key, given_up: query.given_up, after, limit };
    let told = join_all(view.live_nodes().map(|node| find(server, node, &ask))).await;
    let told = view
        .live_nodes()
        .zip(told)
        .filter_map(|(node, found)| found.map(|found| (node, found.messages, found.shards)));
    check_not_restoring(&server.cluster.view(), name)?;
    let page = paging::merged(&view, told.collect(), limit);
    // The page before has ended with a message for this key.
    let mut key_before = ask.after.map(|(key, _)| key);
    let shown = |(node, message): (NodeId, MessageFound)| {
        let is_behind = key_before.replace(message.key.clone()).is_some_and(|key| key == message.key);
        let standing = match message.trouble {
            _ if ask.given_up => Standing::GivenUp,
            Some(_) => Standing::Failed,
            None if is_behind => Standing::Behind,
            None => Standing::First,
        };
        shown(message, paging::circumstances(server, &view, name, node).of_message(standing))
    };
    Ok(Messages {
        is_paused: view.paused.contains(name),
        more: page.more,
        messages: page.rows.into_iter().map(shown).collect(),
        unknown_shards: page.unknown_shards,
    })
}

async fn find(server: &NodeServer, node: NodeId, ask: &MessagesAsk) -> Option<MessagesFound> {
    if node == server.cluster.view().this_node {
        return own_messages(server, ask).await.ok();
    }
    match told(server, node, PeerRequest::Messages(ask.clone())).await {
        Ok(PeerReply::Messages(Ok(found))) => Some(found),
        other => {
            tracing::warn!(%node, ?other, "failed to list messages on a peer");
            None
        }
    }
}

/// The first messages on the shards that this node serves, and which shards these are.
///
/// # Errors
/// A state cannot be read; for people.
pub async fn own_messages(server: &NodeServer, ask: &MessagesAsk) -> Result<MessagesFound, String> {
    let (messages, shards) = paging::own(server, ask.limit, |state| first(state, ask)).await?;
    Ok(MessagesFound { messages, shards })
}

/// The first messages of one shard that are asked for.
fn first(state: &ShardState, ask: &MessagesAsk) -> Result<Vec<MessageFound>, StateError> {
    let kind = if ask.given_up { GIVEN_UP } else { WAITING };
    let whole = |key: &str, end: u8| Bytes::from([&[kind][..], key.as_bytes(), &[end]].concat());
    let (mut start, end) = match &ask.key {
        Some(key) => (whole(key, 0), whole(key, 1)),
        None => (Bytes::copy_from_slice(&[kind]), Bytes::copy_from_slice(&[kind + 1])),
    };
    if let Some((key, number)) = &ask.after {
        start = start.max(row(kind, key, number.saturating_add(1)));
    }
    paging::shard_page(state, &ask.workload, start..end, ask.limit, |row, message| {
        let Some((key, number)) = of_row(row) else { return Ok(None) };
        let (from, method, body, trouble) = match decode(&message) {
            Ok(Arrived { from, method, body, trouble, .. }) => (from, method, body, trouble),
            Err(error) => (None, String::new(), message, Some(error.to_string())),
        };
        Ok(Some(MessageFound { key: key.to_owned(), number, from, method, body, trouble }))
    })
}

fn shown(message: MessageFound, wait: Wait) -> Shown {
    let MessageFound { key, number, from, method, body, trouble } = message;
    let ((from_workload, from_key), waits_for) = (from.unzip(), wait.name().into());
    Shown { key, number, from_workload, from_key, method, body: escaped(&body), trouble, waits_for }
}

/// Has a message that was given up wait again, or removes one, in its key's turn.
///
/// # Errors
/// There is no such workload or message, or its shard is not served in time.
pub async fn change(
    server: &NodeServer,
    by: &AllowedAct,
    workload: &str,
    change: Change,
) -> Result<Acted, Problem> {
    let (act, words) = act_of(&change)?;
    let what = format!("{words} the message {} for {:?} in {workload}", change.number, change.key);
    in_turn::by_hand(server, (by, what), (workload, &change.key), errand(&change, act))
        .await
        .map(|_| Acted {})
}

/// The same for several, one after another, with one line in the audit. Says how many of them were there.
///
/// # Errors
/// As [`change`]. Those before the one that has failed are changed.
pub async fn change_many(
    server: &NodeServer,
    by: &AllowedAct,
    workload: &str,
    changes: Vec<Change>,
) -> Result<usize, Problem> {
    if changes.len() > CHANGES_MAX {
        return Err(Problem::new(
            Code::BadRequest,
            format!("a request can change at most {CHANGES_MAX} messages"),
        ));
    }
    let acts = changes.iter().map(act_of).collect::<Result<Vec<_>, _>>()?;
    let (mut run, mut dropped, mut failed) = (0, 0, None);
    for (change, (act, _)) in changes.into_iter().zip(acts) {
        match in_turn::run(server, (workload, &change.key), errand(&change, act)).await {
            Ok(_) if act == MessageAct::Drop => dropped += 1,
            Ok(_) => run += 1,
            Err(problem) if problem.code == Code::NotFound => {}
            Err(problem) => {
                failed = Some(problem);
                break;
            }
        }
    }
    let what = format!("run {run} and drop {dropped} message(s) in {workload}");
    server.cluster.note(by, (what, None), None).await;
    failed.map_or(Ok(run + dropped), Err)
}

fn act_of(change: &Change) -> Result<(MessageAct, &'static str), Problem> {
    match change.act {
        Act::Run => Ok((MessageAct::RunAgain, "run")),
        Act::Drop => Ok((MessageAct::Drop, "drop")),
        Act::Unknown => Err(Problem::new(Code::BadRequest, "`act` must be `run` or `drop`")),
    }
}

fn errand(change: &Change, act: MessageAct) -> Errand {
    Errand::Message(Arc::new(MessageTurn { number: change.number, act }))
}
