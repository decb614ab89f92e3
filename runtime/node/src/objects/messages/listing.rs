//! Lists a workload's messages from the shard owners, and changes a message through its key's call queue.

use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::cluster::state::ShardState;
use shardloom::problem::{Code, Problem};
use shardloom_api::messages::{
    Act, Message as ApiMessage, MessageAck, MessageChange, MessageListQuery, Messages,
};
use shardloom_host::StateError;
use shardloom_objects::messages::{DEAD_LETTER, InboxMessage, PENDING, decode, parse_inbox_row, row};
use shardloom_objects::waits::InboxStatus;
use shardloom_protocol::messages::{ListedMessage, MessageAction, MessageCommand, MessagesRequest};
use shardloom_protocol::operation::Operation;
use shardloom_protocol::peer::{NodePage, rpc};
use shardloom_protocol::waits::WaitReason;
use shardloom_sharding::ids::NodeId;

use crate::objects::bytes_as_text::escape;
use crate::objects::internal_call::{self, QueuedChange};
use crate::objects::paging::{self, PagedRow};
use crate::server::NodeServer;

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
pub async fn list(server: &NodeServer, name: &str, query: MessageListQuery) -> Result<Messages, Problem> {
    let view = server.cluster.view();
    let params = MessagesRequest {
        workload: name.to_owned(),
        key: query.key,
        given_up: query.given_up,
        after: query.after_key.map(|key| (key, query.after_number.unwrap_or_default())),
        limit: paging::page_size(query.limit),
    };
    let local = || local_messages(server, &params);
    let page = paging::workload_page(server, &view, "messages", &params, rpc::Messages, local).await?;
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

/// Returns the first matching messages on the shards that this node serves, and the list of those shards.
/// Errors are human-readable messages.
pub async fn local_messages(
    server: &NodeServer,
    params: &MessagesRequest,
) -> Result<NodePage<ListedMessage>, String> {
    paging::local_page(server, params.limit, |state| first_messages(state, params)).await
}

/// Returns the first matching messages of one shard.
fn first_messages(state: &ShardState, params: &MessagesRequest) -> Result<Vec<ListedMessage>, StateError> {
    let kind = if params.given_up { DEAD_LETTER } else { PENDING };
    let mut range = paging::row_range(kind, params.key.as_deref());
    if let Some((key, number)) = &params.after {
        range.start = range.start.max(row(kind, key, number.saturating_add(1)));
    }
    paging::shard_page(state, &params.workload, range, params.limit, |row, message| {
        let Some((key, number)) = parse_inbox_row(row) else { return Ok(None) };
        let (sender, method, body, last_error) = match decode(&message) {
            Ok(InboxMessage { from: sender, method, body, trouble: last_error, .. }) => {
                (sender, method, body, last_error)
            }
            Err(error) => (None, String::new(), message, Some(error.to_string())),
        };
        Ok(Some(ListedMessage {
            key: key.to_owned(),
            number,
            from: sender,
            method,
            body,
            trouble: last_error,
        }))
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
    authorization: &AuthorizedAction,
    workload: &str,
    change: MessageChange,
) -> Result<MessageAck, Problem> {
    let operation = to_operation(&change)?;
    let description =
        format!("{} the message {} for {:?} in {workload}", change.act, change.number, change.key);
    internal_call::run_audited(server, authorization, description, workload, &change.key, operation)
        .await
        .map(|_| MessageAck {})
}

/// Applies several changes in order and writes one audit entry. Returns the number of messages that were
/// found. If a change fails, the earlier ones remain in effect.
pub async fn change_many(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &str,
    changes: Vec<MessageChange>,
) -> Result<usize, Problem> {
    internal_call::check_change_count(changes.len(), "message")?;
    let changes = changes.iter().map(|change| {
        Ok(QueuedChange { key: &change.key, act: change.act, operation: to_operation(change)? })
    });
    let changes = changes.collect::<Result<_, Problem>>()?;
    internal_call::apply_changes(server, authorization, workload, "message", changes).await
}

fn to_operation(change: &MessageChange) -> Result<Operation, Problem> {
    let action = match change.act {
        Act::Run => MessageAction::RunAgain,
        Act::Drop => MessageAction::Drop,
        Act::Unknown => return Err(Problem::new(Code::BadRequest, "`act` must be `run` or `drop`")),
    };
    Ok(Operation::Message(Arc::new(MessageCommand { number: change.number, act: action })))
}
