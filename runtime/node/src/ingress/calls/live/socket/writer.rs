//! Writes WebSocket frames. An idle writer holds no buffer.

use std::{io, mem};

use bytes::Bytes;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};

use super::message::{CloseReason, Message};

/// Payloads up to this size are copied, so that many frames take one write. Larger ones are written from the
/// memory that all subscribers share.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// The size of the longest header without a mask.
const HEADER_BYTES_MAX: usize = 10;

/// The sending side of a connection. Dropping one of its futures can leave a partial frame.
pub(super) struct FrameWriter<W> {
    io: W,
    /// The response to the handshake, until the first write sends it.
    response: Vec<u8>,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub(super) fn new(io: W, response: Vec<u8>) -> FrameWriter<W> {
        FrameWriter { io, response }
    }

    pub(super) async fn send(&mut self, messages: impl IntoIterator<Item = Message>) -> io::Result<()> {
        let mut buffer = mem::take(&mut self.response);
        for Message { is_binary, data } in messages {
            buffer.reserve(HEADER_BYTES_MAX + data.len().min(COPIED_BYTES_MAX));
            write_header(
                &mut buffer,
                OpCode::Data(if is_binary { Data::Binary } else { Data::Text }),
                &data,
            )?;
            if data.len() <= COPIED_BYTES_MAX {
                buffer.extend_from_slice(&data);
            } else {
                let mut frames = bytes::Buf::chain(&buffer[..], &data[..]);
                self.io.write_all_buf(&mut frames).await?;
                buffer.clear();
            }
        }
        self.io.write_all(&buffer).await?;
        self.io.flush().await
    }

    pub(super) async fn ping(&mut self) -> io::Result<()> {
        self.send_control(Control::Ping, Bytes::new()).await
    }

    pub(super) async fn pong(&mut self, payload: Bytes) -> io::Result<()> {
        self.send_control(Control::Pong, payload).await
    }

    pub(super) async fn close(&mut self, reason: &CloseReason) -> io::Result<()> {
        self.send_control(Control::Close, reason.payload()).await
    }

    pub(super) async fn shut_down(&mut self) -> io::Result<()> {
        self.io.shutdown().await
    }

    async fn send_control(&mut self, control: Control, payload: Bytes) -> io::Result<()> {
        let mut frame = mem::take(&mut self.response);
        write_header(&mut frame, OpCode::Control(control), &payload)?;
        frame.extend_from_slice(&payload);
        self.io.write_all(&frame).await?;
        self.io.flush().await
    }
}

fn write_header(buffer: &mut Vec<u8>, opcode: OpCode, payload: &[u8]) -> io::Result<()> {
    FrameHeader { opcode, ..FrameHeader::default() }
        .format(payload.len() as u64, buffer)
        .map_err(io::Error::other)
}
