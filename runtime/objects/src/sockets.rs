//! Sockets whose end their object wants to be told (rule 43).
//!
//! ```text
//! 0x0f, 0x09, the key, 0x00, the socket (16 bytes)     its node, and the method that is told
//! ```
//!
//! The end is a [message](crate::inbox), written in the batch that removes the row. A node says when one of its sockets ends,
//! but that may be lost, or come before the row. So while a key has such rows, a timer of the host's ([`SOCKETS`]) has their
//! nodes asked.

use std::ops::Range;

use bytes::Bytes;
use shardloom_protocol::call::GuestReply;
use shardloom_protocol::live::{SocketId, SocketTurn};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::inbox::{self, Changed};
use crate::messages::{Arrived, SOCKET_SENDER, decode, encode};
use crate::rows::{WATCHED, after};
use crate::state::{StateError, StateView, Write};
use crate::timers::{SOCKETS, Timer, TimerName};

/// The header by which a reply asks to be told.
const WHEN_CLOSED: &str = "shardloom-when-closed";
/// Milliseconds between two looks at the sockets of a key. Each is a batch; with two, the end is told within a minute.
const LOOK_EVERY_MS: u64 = 20_000;
/// Ends that one batch tells.
pub const ENDS_MAX: usize = 200;
/// Rows that are read at once.
const PAGE_ROWS: usize = 500;

/// Who calls, as the guest of a socket's message is told.
pub fn sender(socket: SocketId) -> String {
    format!("socket {socket}")
}

/// The method that a reply wants told of the socket's end, unless it refuses its message.
pub fn when_closed(reply: &GuestReply) -> Option<&str> {
    reply.header(WHEN_CLOSED).filter(|_| reply.status < 400)
}

/// Whether a message of a socket may be carried out: not once its end is told.
///
/// # Errors
/// The state cannot be read.
pub fn is_open(view: &dyn StateView, key: &str, turn: SocketTurn) -> Result<bool, StateError> {
    Ok(!turn.is_watched || view.get(&row(key, turn.socket))?.is_some())
}

/// What is written with a call whose reply wants this method told of the socket's end.
///
/// # Errors
/// The state cannot be read.
pub fn watched(
    rules: impl Rules,
    view: &dyn StateView,
    (key, turn): (&str, SocketTurn),
    (method, now): (&str, u64),
) -> Result<Vec<Write>, StateError> {
    let (row, value) = (row(key, turn.socket), Some(encode(&(turn.node, method))?.into()));
    if view.get(&row)? == value {
        return Ok(Vec::new());
    }
    let mut writes = vec![Write { key: row, value }];
    if rules.holds(Rule::NodeIsAsked) && alarm_of(key).read(view)?.is_none() {
        writes.push(alarm_of(key).write(Some(&Timer::of_host(now + LOOK_EVERY_MS)))?);
    }
    Ok(writes)
}

/// The sockets of a key that have rows, with their nodes.
///
/// # Errors
/// The state cannot be read.
pub fn all(view: &dyn StateView, key: &str) -> Result<Vec<(SocketId, NodeId)>, StateError> {
    let (mut found, mut left) = (Vec::new(), rows_of(key));
    while let page @ [.., (last, _)] = &view.scan(&left.start, Some(&left.end), PAGE_ROWS, usize::MAX)?[..] {
        for (row, value) in page {
            let socket = row.last_chunk().map(|socket| SocketId(u128::from_be_bytes(*socket)));
            found.extend(socket.zip(Some(decode::<(NodeId, String)>(value)?.0)));
        }
        left.start = after(last);
    }
    Ok(found)
}

/// What is written when these sockets have ended; nothing for those without a row. Whoever writes it has leave to change
/// the rows that objects share.
///
/// # Errors
/// The state cannot be read.
pub fn ended(view: &dyn StateView, key: &str, sockets: &[SocketId], now: u64) -> Result<Changed, StateError> {
    let (mut removals, mut messages) = (Vec::new(), Vec::new());
    for socket in sockets {
        let Some(value) = view.get(&row(key, *socket))? else { continue };
        let (_, method): (NodeId, String) = decode(&value)?;
        let from = Some((SOCKET_SENDER.to_owned(), socket.to_string()));
        let (headers, body) = Default::default();
        messages.push((key.to_owned(), Arrived { from, method, headers, body, ticket: None, trouble: None }));
        removals.push(Write { key: row(key, *socket), value: None });
    }
    let mut changed = inbox::keep(view, messages, now)?;
    changed.writes.extend(removals);
    Ok(changed)
}

/// What becomes of the timer, in the batch that tells the ends which a look has found.
///
/// # Errors
/// The state cannot be read.
pub fn looked(view: &dyn StateView, key: &str, found: &[SocketId], now: u64) -> Result<Write, StateError> {
    let rows = rows_of(key);
    let first = view.scan(&rows.start, Some(&rows.end), found.len() + 1, usize::MAX)?;
    let is_left = first.iter().any(|(left, _)| found.iter().all(|socket| row(key, *socket) != left));
    let due = if found.len() < ENDS_MAX { now + LOOK_EVERY_MS } else { now };
    alarm_of(key).write(is_left.then(|| Timer::of_host(due)).as_ref())
}

/// The rows of a key's sockets.
pub fn rows_of(key: &str) -> Range<Bytes> {
    let before = |end: u8| Bytes::from([&WATCHED, key.as_bytes(), &[end]].concat());
    before(0)..before(1)
}

fn row(key: &str, socket: SocketId) -> Bytes {
    [&WATCHED, key.as_bytes(), &[0], &socket.0.to_be_bytes()].concat().into()
}

fn alarm_of(key: &str) -> TimerName<'_> {
    TimerName { key, name: SOCKETS }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::protocol::rules::AllRules;

    use super::*;
    use crate::memory::Rows;

    #[test]
    fn the_row_of_a_socket_stays_as_backups_have_it() {
        let turn = SocketTurn { socket: SocketId(0x0102), node: NodeId(7), is_watched: false };
        let row = watched(AllRules, &Rows::default(), ("b7", turn), ("left", 0)).unwrap().remove(0);
        assert_eq!(row.key, [&b"\x0f\x09b7\0"[..], &[0; 14], &[1, 2]].concat());
        assert_eq!(row.value.unwrap(), b"\x01\x07\x04left"[..]);
    }
}
