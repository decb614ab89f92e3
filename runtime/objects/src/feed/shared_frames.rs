//! Stores a frame once, however many sockets a call sends it to.

use shardloom_protocol::live::{CloseFrame, FeedEntry, FrameRecipients, SocketId};

use crate::limits::EVENT_BYTES_MAX;

/// The size that each further recipient counts for. It covers the entry of [`missed_frame`].
pub(super) const RECIPIENT_BYTES: usize = 64;
/// The number of recent entries that may share a frame. A loop rarely sends more frames to each socket.
const SEARCHED_ENTRIES_MAX: usize = 8;

/// Returns the index of an entry that can deliver the frame of `entry` in order, and the frame's socket.
pub(super) fn position(entries: &[FeedEntry], entry: &FeedEntry) -> Option<(usize, SocketId)> {
    let FeedEntry::Frame(FrameRecipients::One(socket), frame) = entry else { return None };
    for (index, earlier) in entries.iter().enumerate().rev().take(SEARCHED_ENTRIES_MAX) {
        if earlier.audience()?.contains(socket) {
            break;
        }
        if matches!(earlier, FeedEntry::Frame(_, other) if other == frame) {
            return Some((index, *socket));
        }
    }
    None
}

/// Returns the entry that makes a socket's client reconnect and read the state.
pub(super) fn missed_frame(socket: SocketId) -> FeedEntry {
    FeedEntry::Close(socket, CloseFrame { code: 1012, reason: "the call exceeded event_bytes".to_owned() })
}

/// Gives each recipient its own entry. Sockets whose copies do not fit into one call are closed.
pub(super) fn separate(entries: Vec<FeedEntry>) -> Vec<FeedEntry> {
    let counted_bytes = |entry: &FeedEntry| match entry {
        FeedEntry::Frame(FrameRecipients::Several(sockets), frame) => {
            frame.bytes() + sockets.len() * RECIPIENT_BYTES
        }
        entry => entry.bytes(),
    };
    let mut spare_bytes = (EVENT_BYTES_MAX as usize).saturating_sub(entries.iter().map(counted_bytes).sum());
    let mut separated = Vec::new();
    for entry in entries {
        let FeedEntry::Frame(FrameRecipients::Several(sockets), frame) = entry else {
            separated.push(entry);
            continue;
        };
        spare_bytes += frame.bytes();
        for socket in sockets {
            if let Some(left) = spare_bytes.checked_sub(frame.bytes()) {
                spare_bytes = left;
                separated.push(FeedEntry::Frame(FrameRecipients::One(socket), frame.clone()));
            } else {
                separated.push(missed_frame(socket));
            }
        }
    }
    separated
}
