//! Lists a workload's messages from the shard owners, and changes a message through its key's call queue.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use shardloom_api::messages::{Act, Acted, CHANGES_MAX, Change, ListQuery, Message as ApiMessage, Messages};
use shardloom_host::StateError;
use shardloom_objects::messages::{DEAD_LETTER, InboxMessage, PENDING, decode, parse_inbox_row, row};
use shardloom_objects::waits::InboxStatus;
use shardloom_protocol::messages::{
    ListedMessage, MessageAction, MessageCommand, MessagesReply, MessagesRequest,
};
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_protocol::waits::WaitReason;
use shardloom_sharding::ids::NodeId;

use crate::access::AuthorizedAction;
use crate::calls::call_kind::CallKind;
use crate::calls::router::find_workload::{self, check_not_restoring};
use crate::cluster::state::ShardState;
use crate::objects::bytes_as_text::escape;
use crate::objects::inspect::request_peer;
use crate::objects::internal_call;
use crate::objects::paging::{self, PagedRow};
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// Maximum number of messages per page. Fits in one peer reply even with the longest bodies.
const MESSAGES_MAX: usize = 1_000;
/// Default number of messages per page.
const MESSAGES_DEFAULT: usize = 100;

impl PagedRow for ListedMessage {
    type SortKey = (String, u64);

    fn sort_key(&self) -> (String, u64) {
        (self.key.clone(), self.number)
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.method.len() + self.body.len()
    }
}

/// Returns a page of a workload's messages across all shards, ordered by key and number. Fails if the
/// workload does not exist or is being restored.
pub async fn list(server: &NodeServer, name: &str, query: ListQuery) -> Result<Messages, Problem> {
    let view = server.cluster.view();
    find_workload::lookup_workload(&view, name)?;
    let limit = query.limit.unwrap_or(MESSAGES_DEFAULT).clamp(1, MESSAGES_MAX);
    let after = query.after_key.map(|key| (key, query.after_number.unwrap_or_default()));
    let params =
        MessagesRequest { workload: name.to_owned(), key: query.key, given_up: query.given_up, after, limit };
    let responses = join_all(view.live_nodes().map(|node| list_on_node(server, node, &params))).await;
    let responses = view
        .live_nodes()
        .zip(responses)
        .filter_map(|(node, found)| found.map(|found| (node, found.messages, found.shards)));
    check_not_restoring(&server.cluster.view(), name)?;
    let page = paging::merge(&view, responses.collect(), limit);
    // The previous page ended with a message for this key.
    let mut key_before = params.after.map(|(key, _)| key);
    let to_row = |(node, message): (NodeId, ListedMessage)| {
        let is_behind = key_before.replace(message.key.clone()).is_some_and(|key| key == message.key);
        let status = match message.trouble {
            _ if params.given_up => InboxStatus::DeadLetter,
            Some(_) => InboxStatus::Failed,
            None if is_behind => InboxStatus::Behind,
            None => InboxStatus::First,
        };
        to_api_message(message, paging::conditions(server, &view, name, node).message_wait(status))
    };
    Ok(Messages {
        is_paused: view.paused.contains(name),
        more: page.more,
        messages: page.rows.into_iter().map(to_row).collect(),
        unknown_shards: page.unknown_shards,
    })
}

async fn list_on_node(server: &NodeServer, node: NodeId, params: &MessagesRequest) -> Option<MessagesReply> {
    if node == server.cluster.view().this_node {
        return local_messages(server, params).await.ok();
    }
    match request_peer(server, node, PeerRequest::Messages(params.clone())).await {
        Ok(PeerReply::Messages(Ok(found))) => Some(found),
        other => {
            tracing::warn!(%node, ?other, "failed to list messages on a peer");
            None
        }
    }
}

/// Returns the first matching messages on the shards that this node serves, and the list of those shards.
/// Errors are human-readable messages.
pub async fn local_messages(server: &NodeServer, params: &MessagesRequest) -> Result<MessagesReply, String> {
    let (messages, shards) =
        paging::local_page(server, params.limit, |state| first_messages(state, params)).await?;
    Ok(MessagesReply { messages, shards })
}

/// Returns the first matching messages of one shard.
fn first_messages(state: &ShardState, params: &MessagesRequest) -> Result<Vec<ListedMessage>, StateError> {
    let kind = if params.given_up { DEAD_LETTER } else { PENDING };
    let key_bound = |key: &str, end: u8| Bytes::from([&[kind][..], key.as_bytes(), &[end]].concat());
    let (mut start, end) = match &params.key {
        Some(key) => (key_bound(key, 0), key_bound(key, 1)),
        None => (Bytes::copy_from_slice(&[kind]), Bytes::copy_from_slice(&[kind + 1])),
    };
    if let Some((key, number)) = &params.after {
        start = start.max(row(kind, key, number.saturating_add(1)));
    }
    paging::shard_page(state, &params.workload, start..end, params.limit, |row, message| {
        let Some((key, number)) = parse_inbox_row(row) else { return Ok(None) };
        let (from, method, body, last_error) = match decode(&message) {
            Ok(InboxMessage { from, method, body, trouble: last_error, .. }) => {
                (from, method, body, last_error)
            }
            Err(error) => (None, String::new(), message, Some(error.to_string())),
        };
        Ok(Some(ListedMessage { key: key.to_owned(), number, from, method, body, trouble: last_error }))
    })
}

fn to_api_message(message: ListedMessage, wait: WaitReason) -> ApiMessage {
    let ListedMessage { key, number, from, method, body, trouble } = message;
    let ((from_workload, from_key), waits_for) = (from.unzip(), wait.name().into());
    ApiMessage { key, number, from_workload, from_key, method, body: escape(&body), trouble, waits_for }
}

/// Retries a dead-lettered message or deletes a message, through its key's call queue. Fails if the workload
/// or message does not exist, or if the shard is not served in time.
pub async fn change(
    server: &NodeServer,
    by: &AuthorizedAction,
    workload: &str,
    change: Change,
) -> Result<Acted, Problem> {
    let (act, verb) = parse_action(&change)?;
    let description = format!("{verb} the message {} for {:?} in {workload}", change.number, change.key);
    internal_call::run_audited(server, (by, description), (workload, &change.key), call_kind(&change, act))
        .await
        .map(|_| Acted {})
}

/// Applies several changes in order and writes one audit entry. Returns the number of messages that were
/// found. If a change fails, the earlier ones remain in effect.
pub async fn change_many(
    server: &NodeServer,
    by: &AuthorizedAction,
    workload: &str,
    changes: Vec<Change>,
) -> Result<usize, Problem> {
    if changes.len() > CHANGES_MAX {
        return Err(Problem::new(
            Code::BadRequest,
            format!("a request can change at most {CHANGES_MAX} messages"),
        ));
    }
    let acts = changes.iter().map(parse_action).collect::<Result<Vec<_>, _>>()?;
    let (mut run, mut dropped, mut failed) = (0, 0, None);
    for (change, (act, _)) in changes.into_iter().zip(acts) {
        match internal_call::run(server, (workload, &change.key), call_kind(&change, act)).await {
            Ok(_) if act == MessageAction::Drop => dropped += 1,
            Ok(_) => run += 1,
            Err(problem) if problem.code == Code::NotFound => {}
            Err(problem) => {
                failed = Some(problem);
                break;
            }
        }
    }
    let description = format!("run {run} and drop {dropped} message(s) in {workload}");
    server.cluster.record_audit(by, (description, None), None).await;
    failed.map_or(Ok(run + dropped), Err)
}

fn parse_action(change: &Change) -> Result<(MessageAction, &'static str), Problem> {
    match change.act {
        Act::Run => Ok((MessageAction::RunAgain, "run")),
        Act::Drop => Ok((MessageAction::Drop, "drop")),
        Act::Unknown => Err(Problem::new(Code::BadRequest, "`act` must be `run` or `drop`")),
    }
}

fn call_kind(change: &Change, act: MessageAction) -> CallKind {
    CallKind::Message(Arc::new(MessageCommand { number: change.number, act }))
}
