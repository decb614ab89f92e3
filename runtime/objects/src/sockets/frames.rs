//! Selects the feed entries that concern one socket with hooks.

use shardloom_protocol::live::{CloseFrame, FeedEntry, FeedEvent, FrameRecipients, SocketId};

/// The effect of a feed entry on a socket.
#[derive(Debug, PartialEq, Eq)]
pub enum SocketOutput<'a> {
    /// The connect hook has committed. Its reply must be sent before the next frame.
    Connected,
    Frame(&'a FeedEvent),
    Close(&'a CloseFrame),
}

/// A socket's progress through its object's feed.
#[derive(Clone, Copy, Debug)]
pub struct FrameFilter {
    socket: SocketId,
    is_open: bool,
}

impl FrameFilter {
    /// Creates the filter of a socket whose connect hook has not run yet.
    pub fn new(socket: SocketId) -> FrameFilter {
        FrameFilter { socket, is_open: false }
    }

    /// Returns whether the socket has passed its marker, and the handler has not closed it since.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Returns whether the socket is open and among the recipients.
    pub fn receives(&self, recipients: &FrameRecipients) -> bool {
        self.is_open
            && match recipients {
                FrameRecipients::One(socket) => *socket == self.socket,
                FrameRecipients::AllExcept(sockets) => !sockets.contains(&self.socket),
                FrameRecipients::Several(sockets) => sockets.contains(&self.socket),
            }
    }

    /// Handles the next entry of the feed.
    pub fn apply<'a>(&mut self, entry: &'a FeedEntry) -> Option<SocketOutput<'a>> {
        match entry {
            FeedEntry::Connected(socket) if *socket == self.socket => {
                self.is_open = true;
                Some(SocketOutput::Connected)
            }
            FeedEntry::Frame(recipients, frame) if self.receives(recipients) => {
                Some(SocketOutput::Frame(frame))
            }
            FeedEntry::Close(socket, frame) if self.is_open && *socket == self.socket => {
                self.is_open = false;
                Some(SocketOutput::Close(frame))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::feed::{FeedChange, decode_entries, take_staged};
    use crate::limits::WriteLimits;
    use crate::memory::MemoryState;
    use crate::transaction::Transaction;

    const SOCKETS: u128 = 3;

    /// Returns the entries that a call stores for these sends, at level 12 and at level 11.
    fn store(sends: &[(SocketId, FeedEvent)]) -> [Vec<FeedEntry>; 2] {
        let limits = WriteLimits::from_workload(&Default::default());
        let mut call = Transaction::new(Arc::new(MemoryState::default()), limits);
        for (socket, frame) in sends {
            call.send_frame("room", &socket.to_string(), frame.clone()).unwrap();
        }
        let change = take_staged(&mut call.into_writes()).unwrap();
        [change.clone(), change.without_shared_frames().unwrap()].map(|change| match change {
            FeedChange::Publish(encoded) => decode_entries(&encoded).unwrap(),
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn broadcast_by_hand_is_stored_once() {
        let sends = Vec::from_iter((0..20).map(|socket| (SocketId(socket), FeedEvent::text("", "hi"))));
        let [shared, separate] = store(&sends);
        assert_eq!(shared.len(), 1);
        let own_entry = |(socket, frame)| FeedEntry::Frame(FrameRecipients::One(socket), frame);
        assert_eq!(separate, Vec::from_iter(sends.into_iter().map(own_entry)));
    }

    /// Tries every sequence of four sends.
    #[test]
    fn each_socket_gets_its_frames_in_order() {
        let frames = [FeedEvent::text("", "a"), FeedEvent::binary("", "a"), FeedEvent::text("", "b")];
        let choices = SOCKETS * frames.len() as u128;
        for sequence in 0..choices.pow(4) {
            let sends = [0, 1, 2, 3].map(|position| {
                let choice = sequence / choices.pow(position) % choices;
                (SocketId(choice % SOCKETS), frames[(choice / SOCKETS) as usize].clone())
            });
            for entries in store(&sends) {
                for socket in (0..SOCKETS).map(SocketId) {
                    let mut filter = FrameFilter { socket, is_open: true };
                    let received = entries.iter().filter_map(|entry| filter.apply(entry));
                    let sent = sends.iter().filter(|(recipient, _)| *recipient == socket);
                    assert!(received.eq(sent.map(|(_, frame)| SocketOutput::Frame(frame))), "{sends:?}");
                }
            }
        }
    }
}
