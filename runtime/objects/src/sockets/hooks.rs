//! The row of a socket, and a call's operations on the sockets that have hooks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shardloom_protocol::live::{CloseFrame, FeedEntry, FeedEvent, FrameRecipients, SocketId};
use shardloom_sharding::ids::NodeId;

use crate::call::{ImportResult, check_method};
use crate::feed::check_feed_key;
use crate::key_layout::KeySpace;
use crate::limits::Rejection;
use crate::messages::{decode, encode};
use crate::rows::next_key;
use crate::scan::SCAN_ROWS_MAX;
use crate::state::StateError;
use crate::transaction::Transaction;

/// Maximum size of an attachment. The notifications of
/// [`CLOSES_PER_BATCH_MAX`](super::CLOSES_PER_BATCH_MAX) sockets must fit in one batch.
const ATTACHMENT_BYTES_MAX: usize = 2 << 10;

/// A socket whose connect hook is starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewSocket {
    pub id: SocketId,
    /// The node that holds the socket.
    pub node: NodeId,
    /// The method that runs the hooks.
    pub method: String,
    /// The authenticated client, if any.
    pub caller: Option<String>,
}

/// The value of a socket's row.
pub(super) struct SocketRow {
    pub(super) node: NodeId,
    /// The method that is notified of the close.
    pub(super) method: String,
    pub(super) hooks: Option<HookState>,
}

/// The additional state of a socket with hooks.
#[derive(Serialize, Deserialize)]
pub(super) struct HookState {
    pub(super) caller: Option<String>,
    pub(super) attachment: Bytes,
    /// Whether the handler has closed the socket. The row remains until its node reports the close.
    pub(super) is_closing: bool,
}

impl SocketRow {
    pub(super) fn decode(value: &[u8]) -> Result<SocketRow, StateError> {
        if let Ok((node, method, hooks)) = decode(value) {
            return Ok(SocketRow { node, method, hooks: Some(hooks) });
        }
        // The row of a socket without hooks ends after the method.
        decode(value).map(|(node, method)| SocketRow { node, method, hooks: None })
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, StateError> {
        match &self.hooks {
            Some(hooks) => encode(&(self.node, &self.method, hooks)),
            None => encode(&(self.node, &self.method)),
        }
    }

    fn open_hooks(&mut self) -> Option<&mut HookState> {
        self.hooks.as_mut().filter(|hooks| !hooks.is_closing)
    }
}

impl Transaction {
    /// Registers the socket of a connect hook. It must precede the guest's changes, so that the socket
    /// receives the hook's own frames.
    pub fn connect_socket(&mut self, key: &str, socket: NewSocket) -> ImportResult<()> {
        let NewSocket { id, node, method, caller } = socket.clone();
        self.connecting = Some(Box::new((key.to_owned(), socket)));
        let validation = check_method("socket with hooks", &method).map_err(Rejection::Invalid);
        if let Err(rejection) = validation.and_then(|()| self.publish(key, FeedEntry::Connected(id))) {
            return Ok(Err(rejection));
        }
        let hooks = Some(HookState { caller, attachment: Bytes::new(), is_closing: false });
        self.write_socket(key, id, &SocketRow { node, method, hooks })
    }

    /// Sends a frame to one socket, or closes the socket if the frame does not fit.
    pub fn send_frame(&mut self, key: &str, id: &str, frame: FeedEvent) -> Result<(), Rejection> {
        let socket = parse_id(id)?;
        let result = self.publish(key, FeedEntry::Frame(FrameRecipients::One(socket), frame));
        if let Err(Rejection::TooLarge(_)) = result {
            self.close_after_missed_frame(socket);
        }
        result
    }

    /// Sends a frame to all sockets except the given ones.
    pub fn broadcast_frame(
        &mut self,
        key: &str,
        except: &[String],
        frame: FeedEvent,
    ) -> Result<(), Rejection> {
        let except = except.iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?;
        self.publish(key, FeedEntry::Frame(FrameRecipients::AllExcept(except), frame))
    }

    /// Validates an ephemeral frame, and returns its recipients: the socket `id`, or else all but `except`.
    pub fn check_ephemeral_frame(
        &self,
        key: &str,
        id: Option<&str>,
        except: &[String],
        frame: &FeedEvent,
    ) -> Result<FrameRecipients, Rejection> {
        check_feed_key(key)?;
        self.check_ephemeral_bytes(frame.data.len() + except.len() * size_of::<SocketId>())?;
        match id {
            Some(id) => parse_id(id).map(FrameRecipients::One),
            None => {
                except.iter().map(|id| parse_id(id)).collect::<Result<_, _>>().map(FrameRecipients::AllExcept)
            }
        }
    }

    /// Closes a socket, if it is open.
    pub fn close_socket(&mut self, key: &str, id: &str, frame: CloseFrame) -> ImportResult<()> {
        let id = match check_close_frame(&frame).and_then(|()| parse_id(id)) {
            Ok(id) => id,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let Some(mut row) = self.read_socket(key, id)? else { return Ok(Ok(())) };
        let Some(hooks) = row.open_hooks() else { return Ok(Ok(())) };
        hooks.is_closing = true;
        let entries_bytes = self.entries_bytes;
        if let Err(rejection) = self.publish(key, FeedEntry::Close(id, frame)) {
            return Ok(Err(rejection));
        }
        let result = self.write_socket(key, id, &row)?;
        if result.is_err() {
            // A rejected operation changes nothing.
            self.entries.pop();
            self.entries_bytes = entries_bytes;
        }
        Ok(result)
    }

    /// Replaces a socket's attachment, if it is open.
    pub fn attach_to_socket(&mut self, key: &str, id: &str, data: Bytes) -> ImportResult<()> {
        if data.len() > ATTACHMENT_BYTES_MAX {
            let bytes = data.len();
            let message = format!("the socket's data is {bytes} bytes; the limit is {ATTACHMENT_BYTES_MAX}");
            return Ok(Err(Rejection::TooLarge(message)));
        }
        let id = match parse_id(id) {
            Ok(id) => id,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let Some(mut row) = self.read_socket(key, id)? else { return Ok(Ok(())) };
        let Some(hooks) = row.open_hooks().filter(|hooks| hooks.attachment != data) else {
            return Ok(Ok(()));
        };
        hooks.attachment = data;
        self.write_socket(key, id, &row)
    }

    /// Returns a socket's attachment, or `None` if the socket is not open.
    pub fn socket_attachment(&self, key: &str, id: &str) -> Result<Option<Bytes>, StateError> {
        let Ok(id) = parse_id(id) else { return Ok(None) };
        Ok(self.read_socket(key, id)?.and_then(|mut row| Some(row.open_hooks()?.attachment.clone())))
    }

    /// Returns one page of the open sockets with their attachments, starting after the ID `last`.
    pub fn sockets(
        &self,
        key: &str,
        last: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(SocketId, Bytes)>, StateError> {
        let (Ok(()), Ok(last)) = (check_feed_key(key), last.map(parse_id).transpose()) else {
            return Ok(Vec::new());
        };
        let (space, limit) = (KeySpace::sockets(key), limit.min(SCAN_ROWS_MAX));
        let mut start = last.map(|last| next_key(&last.0.to_be_bytes())).unwrap_or_default();
        let mut sockets = Vec::new();
        // An empty page ends the list, so a page of other sockets must not produce one.
        while sockets.is_empty() && limit > 0 {
            let page = self.scan(&space, &start, None, limit)?;
            let Some((last_id, _)) = page.rows.last() else { break };
            start = next_key(last_id);
            for (id, value) in &page.rows {
                let id = id.last_chunk().map(|id| SocketId(u128::from_be_bytes(*id)));
                let attachment = SocketRow::decode(value)?.open_hooks().map(|hooks| hooks.attachment.clone());
                sockets.extend(id.zip(attachment));
            }
        }
        Ok(sockets)
    }

    fn read_socket(&self, key: &str, id: SocketId) -> Result<Option<SocketRow>, StateError> {
        let value = self.get(&KeySpace::sockets(key), &id.0.to_be_bytes())?;
        value.map(|value| SocketRow::decode(&value)).transpose()
    }

    fn write_socket(&mut self, key: &str, id: SocketId, row: &SocketRow) -> ImportResult<()> {
        self.set_record(&KeySpace::sockets(key), &id.0.to_be_bytes(), row.encode()?, &[])
    }
}

fn parse_id(id: &str) -> Result<SocketId, Rejection> {
    id.parse().map_err(|_| Rejection::Invalid(format!("{id:?} is not a socket ID")))
}

fn check_close_frame(CloseFrame { code, reason }: &CloseFrame) -> Result<(), Rejection> {
    if !matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999) {
        let message = format!("{code} is not a valid close code: use 1000, or your own from 4000 to 4999");
        return Err(Rejection::Invalid(message));
    }
    if reason.len() > CloseFrame::REASON_BYTES_MAX {
        let (bytes, max) = (reason.len(), CloseFrame::REASON_BYTES_MAX);
        return Err(Rejection::TooLarge(format!("the close reason is {bytes} bytes; the limit is {max}")));
    }
    Ok(())
}
