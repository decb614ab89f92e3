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
