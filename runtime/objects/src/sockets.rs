//! Sockets whose object asked to be notified when they close (rule 43). That includes all sockets with
//! hooks.
//!
//! ```text
//! 0x0f, 0x09, key, 0x00, socket ID (16 bytes)     the socket's node, the method to call, and the
//!                                                 `HookState` if the socket has hooks
//! ```
//!
//! The notification is a [message](crate::inbox), written in the batch that removes the row. A node reports
//! when one of its sockets closes, but that report can be lost, or arrive before the row exists. So while a
//! key has such rows, an internal timer ([`SOCKETS`]) polls their nodes.

mod frames;
mod hooks;

use std::ops::Range;

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use shardloom_protocol::call::{CALLER, GuestReply};
use shardloom_protocol::live::{CloseFrame, SocketContext, SocketHook, SocketId};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::rules::{Rule, Rules};

pub use self::frames::{FrameFilter, SocketOutput};
pub use self::hooks::NewSocket;
use self::hooks::SocketRow;
use crate::inbox::{self, InboxUpdate};
use crate::key_layout::KeySpace;
use crate::messages::{InboxMessage, SOCKET_SENDER};
use crate::rows::next_key;
use crate::state::{StateError, StateView, Write};
use crate::timers::{SOCKETS, Timer, TimerName};

/// The reply header that requests a close notification.
const WHEN_CLOSED: &str = "shardloom-when-closed";
/// The header of a close hook that has the close code, a space and the percent-encoded reason. It is absent
/// if the connection broke.
const CLOSE_HEADER: &str = "shardloom-close";
/// Interval between polls of a key's sockets. Each poll writes a batch. Two polls suffice to report a close
/// within a minute.
const POLL_INTERVAL_MS: u64 = 20_000;
/// Maximum number of close notifications per batch.
pub const CLOSES_PER_BATCH_MAX: usize = 200;
/// Rows per scan.
const PAGE_ROWS: usize = 500;

/// Returns the caller identity that the guest sees for a socket's message.
pub fn sender(socket: SocketId) -> String {
    format!("socket {socket}")
}

/// Returns the header that passes a close frame to the owner, and from there to the close hook.
pub fn close_header(CloseFrame { code, reason }: &CloseFrame) -> (String, String) {
    (CLOSE_HEADER.to_owned(), format!("{code} {}", utf8_percent_encode(reason, NON_ALPHANUMERIC)))
}

/// Returns the method that a reply asks to have called when the socket closes, unless the reply is an error.
pub fn when_closed(reply: &GuestReply) -> Option<&str> {
    reply.header(WHEN_CLOSED).filter(|_| reply.status < 400)
}

/// Whether a socket's message may be executed. It may not once the object has closed the socket, or was
/// notified of the close.
pub fn is_open(view: &dyn StateView, key: &str, context: SocketContext) -> Result<bool, StateError> {
    if !context.is_watched {
        return Ok(true);
    }
    let stored = view.get(&row(key, context.socket))?.map(|value| SocketRow::decode(&value)).transpose()?;
    Ok(stored.is_some_and(|stored| stored.hooks.is_none_or(|hooks| !hooks.is_closing)))
}

/// Returns the writes to add to a call whose reply asks for `method` to be called when the socket closes.
pub fn watch(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
    context: SocketContext,
    method: &str,
    now: u64,
) -> Result<Vec<Write>, StateError> {
    let stored = SocketRow { node: context.node, method: method.to_owned(), hooks: None };
    let (row, value) = (row(key, context.socket), Some(stored.encode()?.into()));
    if view.get(&row)? == value {
        return Ok(Vec::new());
    }
    let mut writes = vec![Write { key: row, value }];
    writes.extend(start_polling(rules, view, key, now)?);
    Ok(writes)
}

/// Returns the timer to add to a call that stores a socket's row, unless the key already has it.
pub fn start_polling(
    rules: impl Rules,
    view: &dyn StateView,
    key: &str,
    now: u64,
) -> Result<Option<Write>, StateError> {
    let is_needed = rules.is_enabled(Rule::NodeIsAsked) && poll_timer(key).read(view)?.is_none();
    is_needed.then(|| poll_timer(key).write(Some(&Timer::internal(now + POLL_INTERVAL_MS)))).transpose()
}

/// Lists a key's watched sockets and their nodes.
pub fn list_watched(view: &dyn StateView, key: &str) -> Result<Vec<(SocketId, NodeId)>, StateError> {
    let (mut sockets, mut remaining_range) = (Vec::new(), row_range(key));
    while let page @ [.., (last, _)] =
        &view.scan(&remaining_range.start, Some(&remaining_range.end), PAGE_ROWS, usize::MAX)?[..]
    {
        for (row, value) in page {
            let socket = row.last_chunk().map(|socket| SocketId(u128::from_be_bytes(*socket)));
            sockets.extend(socket.zip(Some(SocketRow::decode(value)?.node)));
        }
        remaining_range.start = next_key(last);
    }
    Ok(sockets)
}

/// Returns the writes that report these sockets as closed, ignoring unwatched ones. The caller must hold the
/// lock on shared rows. `report_headers` are those of the node's report, and may have a [`close_header`].
pub fn notify_closed(
    view: &dyn StateView,
    key: &str,
    sockets: &[SocketId],
    report_headers: &[(String, String)],
    now: u64,
) -> Result<InboxUpdate, StateError> {
    let (mut removals, mut messages) = (Vec::new(), Vec::new());
    for socket in sockets {
        let Some(value) = view.get(&row(key, *socket))? else { continue };
        let SocketRow { method, hooks, .. } = SocketRow::decode(&value)?;
        let from = Some((SOCKET_SENDER.to_owned(), socket.to_string()));
        let (mut headers, mut body) = (Vec::new(), Bytes::new());
        if let Some(hooks) = hooks {
            headers.push(SocketHook::Close.header());
            headers.extend(hooks.caller.map(|caller| (CALLER.to_owned(), caller)));
            headers.extend(report_headers.iter().find(|(name, _)| name == CLOSE_HEADER).cloned());
            body = hooks.attachment;
        }
        messages.push((
            key.to_owned(),
            InboxMessage { from, method, headers, body, ticket: None, trouble: None },
        ));
        removals.push(Write { key: row(key, *socket), value: None });
    }
    let mut changes = inbox::enqueue(view, messages, now)?;
    changes.writes.extend(removals);
    Ok(changes)
}

/// Returns the timer update for the batch that reports the `closed_sockets` sockets that a poll found.
pub fn reschedule_poll(
    view: &dyn StateView,
    key: &str,
    closed_sockets: &[SocketId],
    now: u64,
) -> Result<Write, StateError> {
    let rows = row_range(key);
    let first = view.scan(&rows.start, Some(&rows.end), closed_sockets.len() + 1, usize::MAX)?;
    let has_others =
        first.iter().any(|(other, _)| closed_sockets.iter().all(|socket| row(key, *socket) != other));
    let due = if closed_sockets.len() < CLOSES_PER_BATCH_MAX { now + POLL_INTERVAL_MS } else { now };
    poll_timer(key).write(has_others.then(|| Timer::internal(due)).as_ref())
}

/// Returns the range of a key's socket rows.
pub fn row_range(key: &str) -> Range<Bytes> {
    let space = KeySpace::sockets(key);
    space.key(&[])..space.end()
}

pub(crate) fn row(key: &str, socket: SocketId) -> Bytes {
    KeySpace::sockets(key).key(&socket.0.to_be_bytes())
}

/// Returns the attachment of a socket with hooks, even if the handler has closed it.
pub(crate) fn attachment(
    view: &dyn StateView,
    key: &str,
    socket: SocketId,
) -> Result<Option<Bytes>, StateError> {
    let stored = view.get(&row(key, socket))?.map(|value| SocketRow::decode(&value)).transpose()?;
    Ok(stored.and_then(|stored| stored.hooks).map(|hooks| hooks.attachment))
}

fn poll_timer(key: &str) -> TimerName<'_> {
    TimerName { key, name: SOCKETS }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::memory::MemoryState;

    #[test]
    fn row_format_is_stable() {
        let context = SocketContext { socket: SocketId(0x0102), node: NodeId(7), is_watched: false };
        let row = watch(AllRules, &MemoryState::default(), "b7", context, "left", 0).unwrap().remove(0);
        assert_eq!(row.key, [&b"\x0f\x09b7\0"[..], &[0; 14], &[1, 2]].concat());
        assert_eq!(row.value.unwrap(), b"\x01\x07\x04left"[..]);
    }
}
