//! The sockets that a test has connected, and the imports that change them.

use std::collections::BTreeMap;

use anyhow::bail;
use shardloom_objects::sockets::{FrameFilter, NewSocket, SocketOutput};
use shardloom_objects::test_host::{TestCall, TestHost};
use shardloom_protocol::live::{CloseFrame, FeedEntry, FeedEvent, SocketId};
use shardloom_sharding::ids::NodeId;

use super::codec::{LineBuilder, LineReader};

/// The close frame that a node sends when the socket's object is erased.
const RELOAD: &str = "1012 reconnect and reload the state";

/// All sockets of a test.
#[derive(Default)]
pub(super) struct TestSockets(BTreeMap<SocketId, TestSocket>);

struct TestSocket {
    key: String,
    filter: FrameFilter,
    /// The kind and data of each frame that the test has not read yet.
    unread: Vec<(&'static str, Vec<u8>)>,
    is_removed: bool,
}

impl TestSockets {
    /// Makes `call` the connect hook of a new socket.
    pub(super) fn connect(&mut self, call: &mut TestCall, method: &str) -> anyhow::Result<SocketId> {
        let id = SocketId(self.0.len() as u128 + 1);
        let socket = NewSocket { id, node: NodeId(1), method: method.to_owned(), caller: None };
        call.transaction.connect_socket(&call.key, socket)??;
        let (key, filter) = (call.key.clone(), FrameFilter::new(id));
        self.0.insert(id, TestSocket { key, filter, unread: Vec::new(), is_removed: false });
        Ok(id)
    }

    /// Stops the delivery of frames to a socket.
    pub(super) fn remove(&mut self, id: SocketId) {
        self.0.entry(id).and_modify(|socket| socket.is_removed = true);
    }

    /// Delivers the entries that a call to `key` has committed.
    pub(super) fn deliver(
        &mut self,
        host: &TestHost,
        key: &str,
        entries: &[FeedEntry],
    ) -> anyhow::Result<()> {
        for (id, socket) in self.0.iter_mut().filter(|(_, socket)| socket.key == key && !socket.is_removed) {
            socket.unread.extend(entries.iter().filter_map(|entry| match socket.filter.apply(entry)? {
                SocketOutput::Connected => None,
                SocketOutput::Frame(frame) => Some(encode_frame(frame)),
                SocketOutput::Close(CloseFrame { code, reason }) => {
                    Some(("close", format!("{code} {reason}").into()))
                }
            }));
            if socket.filter.is_open() && !host.has_socket(key, *id)? {
                socket.unread.push(("close", RELOAD.into()));
                socket.is_removed = true;
            }
        }
        Ok(())
    }

    /// Delivers an ephemeral frame.
    pub(super) fn send_ephemeral(&mut self, mut args: LineReader<'_>, call: &TestCall) -> anyhow::Result<()> {
        let (id, frame) = (args.optional::<String>()?, read_frame(&mut args)?);
        let recipients =
            call.transaction.check_ephemeral_frame(&call.key, id.as_deref(), &read_ids(args)?, &frame)?;
        for socket in self.0.values_mut() {
            if socket.key == call.key && !socket.is_removed && socket.filter.receives(&recipients) {
                socket.unread.push(encode_frame(&frame));
            }
        }
        Ok(())
    }

    /// Takes a socket's unread frames.
    pub(super) fn take_frames(&mut self, id: SocketId) -> LineBuilder {
        let frames = self.0.get_mut(&id).map(|socket| std::mem::take(&mut socket.unread)).unwrap_or_default();
        frames.into_iter().fold(LineBuilder::ok(), |reply, (kind, data)| reply.text(kind).bytes(data))
    }
}

/// Executes `send`, `broadcast`, `close` or `attach`.
pub(super) fn change_sockets(
    operation: &str,
    mut args: LineReader<'_>,
    call: &mut TestCall,
) -> anyhow::Result<()> {
    let TestCall { key, transaction, .. } = call;
    if operation == "broadcast" {
        let frame = read_frame(&mut args)?;

        return Ok(transaction.broadcast_frame(key, &read_ids(args)?, frame)?);
    }
    let id: String = args.next()?;
    Ok(match operation {
        "send" => transaction.send_frame(key, &id, read_frame(&mut args)?),
        "close" => {
            transaction.close_socket(key, &id, CloseFrame { code: args.next()?, reason: args.next()? })?
        }
        _ => transaction.attach_to_socket(key, &id, args.bytes()?.into())?,
    }?)
}

fn read_frame(args: &mut LineReader<'_>) -> anyhow::Result<FeedEvent> {
    Ok(match &*args.next::<String>()? {
        "text" => FeedEvent::text("", args.next::<String>()?),
        "binary" => FeedEvent::binary("", args.bytes()?),
        other => bail!("unknown frame kind {other:?}"),
    })
}

fn read_ids(mut args: LineReader<'_>) -> anyhow::Result<Vec<String>> {
    std::iter::from_fn(|| args.optional().transpose()).collect()
}

fn encode_frame(frame: &FeedEvent) -> (&'static str, Vec<u8>) {
    (if frame.is_binary { "binary" } else { "text" }, frame.data.to_vec())
}
