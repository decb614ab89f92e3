//! Reads and validates a client's WebSocket frames (RFC 6455, section 5). An idle reader holds only a small
//! buffer.

use std::io::Cursor;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::message::{CloseReason, Message};
use crate::server::subscriber_limits::{MessageBudget, MessageReservation};

/// Size of the read buffer, which every socket holds even when idle.
const READ_BYTES: usize = 1 << 10;
/// The maximum size of a frame header.
const HEADER_BYTES_MAX: usize = 14;
/// The maximum size of a control frame's payload.
const CONTROL_BYTES_MAX: u64 = 125;
/// Larger messages wait for their workload's [`MessageBudget`] before they are read.
const UNRESERVED_BYTES_MAX: usize = 16 << 10;
/// Maximum size of one read. Memory is allocated as the data arrives, whatever size a frame declares.
const CHUNK_BYTES_MAX: usize = 256 << 10;
/// Time without any data after which the socket is closed. A client answers a ping long before that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Total time allowed for a large message, as for the body of a call.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time without any data after which a closing socket stops reading.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// An item that the client has sent.
pub(super) enum Incoming {
    Message(Message, Option<MessageReservation>),
    Ping(Bytes),
}

/// The reason why there is nothing more to read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReadEnd {
    /// The client has sent this close frame, and gets it back.
    Closed(CloseReason),
    /// The client broke a rule, and gets this close frame.
    Rejected(CloseReason),
    Disconnected,
}

/// A message whose last frame has not arrived.
struct PartialMessage {
    is_binary: bool,
    data: Vec<u8>,
    /// The length of the prefix that is known to be UTF-8.
    valid_bytes: usize,
    /// The memory of a large message, and the time by which it must be complete.
    reservation: Option<(MessageReservation, Instant)>,
    bytes_max: usize,
}

/// The receiving side of a connection. After a dropped [`FrameReader::next`], it can only discard input.
pub(super) struct FrameReader<R> {
    io: BufReader<R>,
    budget: MessageBudget,
    partial: Option<PartialMessage>,
    has_ended: bool,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(super) fn new(io: R, budget: MessageBudget) -> FrameReader<R> {
        FrameReader { io: BufReader::with_capacity(READ_BYTES, io), budget, partial: None, has_ended: false }
    }

    /// Reads the next message or ping. `bytes_max` is called when a message starts.
    pub(super) async fn next(&mut self, bytes_max: impl Fn() -> usize) -> Result<Incoming, ReadEnd> {
        loop {
            match self.read_frame(&bytes_max).await {
                Ok(None) => {}
                Ok(Some(incoming)) => return Ok(incoming),
                Err(end) => {
                    (self.partial, self.has_ended) = (None, true);
                    return Err(end);
                }
            }
        }
    }

    /// Returns whether [`FrameReader::next`] has returned an error.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Discards some input. Returns false once the client has disconnected or fallen silent.
    pub(super) async fn discard(&mut self) -> bool {
        let mut buffer = Vec::with_capacity(UNRESERVED_BYTES_MAX);
        matches!(timeout(DISCARD_TIMEOUT, self.io.read_buf(&mut buffer)).await, Ok(Ok(1..)))
    }

    async fn read_frame(&mut self, bytes_max: &impl Fn() -> usize) -> Result<Option<Incoming>, ReadEnd> {
        let (header, length) = self.read_header().await?;
        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(violation("a reserved bit is set"));
        }
        let mask = header.mask.ok_or_else(|| violation("a client must mask its frames"))?;
        let kind = match header.opcode {
            OpCode::Data(kind) => kind,
            OpCode::Control(_) if !header.is_final || length > CONTROL_BYTES_MAX => {
                return Err(violation("a control frame is fragmented or too long"));
            }
            OpCode::Control(control) => return self.read_control(control, length as usize, mask).await,
        };
        let mut message = match (self.partial.take(), kind) {
            (Some(message), Data::Continue) => message,
            (None, Data::Text | Data::Binary) => PartialMessage {
                is_binary: kind == Data::Binary,
                data: Vec::new(),
                valid_bytes: 0,
                reservation: None,
                bytes_max: bytes_max(),
            },
            _ => return Err(violation("the frames of a fragmented message are out of order")),
        };
        let (start, limit) = (message.data.len(), message.bytes_max);
        if length > (limit - start) as u64 {
            let reason = format!("the message exceeds {limit} bytes (`event_bytes`)");
            return Err(ReadEnd::Rejected(CloseReason::new(CloseCode::Size, reason)));
        }
        let end = start + length as usize;
        if end > UNRESERVED_BYTES_MAX && message.reservation.is_none() {
            let reservation = self.budget.reserve(if header.is_final { end } else { limit } as u32).await;
            message.reservation = Some((reservation, Instant::now() + MESSAGE_TIMEOUT));
        }
        let deadline = message.reservation.as_ref().map(|(_, deadline)| *deadline);
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(silence());
        }
        while message.data.len() < end {
            let offset = message.data.len();
            self.read_some(&mut message.data, end, deadline).await?;
            unmask(&mut message.data[offset..], mask, offset - start);
            message.validate()?;
        }
        if !header.is_final {
            self.partial = Some(message);
            return Ok(None);
        }
        let PartialMessage { is_binary, data, valid_bytes, reservation, .. } = message;
        if !is_binary && valid_bytes < data.len() {
            return Err(invalid_text());
        }
        let reservation = reservation.map(|(reservation, _)| reservation);
        Ok(Some(Incoming::Message(Message { is_binary, data: data.into() }, reservation)))
    }

    async fn read_control(
        &mut self,
        control: Control,
        length: usize,
        mask: [u8; 4],
    ) -> Result<Option<Incoming>, ReadEnd> {
        let mut payload = Vec::new();
        while payload.len() < length {
            self.read_some(&mut payload, length, None).await?;
        }
        unmask(&mut payload, mask, 0);
        match control {
            Control::Ping => Ok(Some(Incoming::Ping(payload.into()))),
            Control::Close => Err(answer_close(&payload)),
            // The header codec rejects reserved opcodes.
            Control::Pong | Control::Reserved(_) => Ok(None),
        }
    }

    async fn read_header(&mut self) -> Result<(FrameHeader, u64), ReadEnd> {
        let (mut bytes, mut known) = ([0; HEADER_BYTES_MAX], 0);
        // Pings between the frames of a large message do not extend its time.
        let deadline = self.partial.as_ref().and_then(|message| Some(message.reservation.as_ref()?.1));
        loop {
            let available = match timeout_at(read_deadline(deadline), self.io.fill_buf()).await {
                Ok(Ok([]) | Err(_)) => return Err(ReadEnd::Disconnected),
                Ok(Ok(available)) => available,
                Err(_) => return Err(silence()),
            };
            let count = available.len().min(HEADER_BYTES_MAX - known);
            bytes[known..known + count].copy_from_slice(&available[..count]);
            let mut cursor = Cursor::new(&bytes[..known + count]);
            if let Some(parsed) = FrameHeader::parse(&mut cursor).map_err(|_| violation("unknown opcode"))? {
                self.io.consume(cursor.position() as usize - known);
                return Ok(parsed);
            }
            self.io.consume(count);
            known += count;
        }
    }

    /// Appends at least one byte to `data`, up to a length of `end`.
    async fn read_some(
        &mut self,
        data: &mut Vec<u8>,
        end: usize,
        deadline: Option<Instant>,
    ) -> Result<(), ReadEnd> {
        let wanted = (end - data.len()).min(CHUNK_BYTES_MAX);
        data.reserve(wanted);
        match timeout_at(read_deadline(deadline), (&mut self.io).take(wanted as u64).read_buf(data)).await {
            Ok(Ok(1..)) => Ok(()),
            Ok(_) => Err(ReadEnd::Disconnected),
            Err(_) => Err(silence()),
        }
    }
}

impl PartialMessage {
    /// Checks the new bytes of a text message. They may end within a character.
    fn validate(&mut self) -> Result<(), ReadEnd> {
        if self.is_binary {
            return Ok(());
        }
        self.valid_bytes += match str::from_utf8(&self.data[self.valid_bytes..]) {
            Ok(text) => text.len(),
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            Err(_) => return Err(invalid_text()),
        };
        Ok(())
    }
}

fn read_deadline(message_deadline: Option<Instant>) -> Instant {
    let idle_deadline = Instant::now() + IDLE_TIMEOUT;
    message_deadline.map_or(idle_deadline, |deadline| deadline.min(idle_deadline))
}

/// Unmasks the part of a payload that starts at `offset`.
fn unmask(data: &mut [u8], mut mask: [u8; 4], offset: usize) {
    mask.rotate_left(offset % 4);
    let wide_mask = u128::from_ne_bytes(std::array::from_fn(|index| mask[index % 4]));
    let (blocks, rest) = data.as_chunks_mut();
    for block in blocks {
        *block = (u128::from_ne_bytes(*block) ^ wide_mask).to_ne_bytes();
    }
    rest.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
}

/// Returns the answer to a close frame, which repeats its code.
fn answer_close(payload: &[u8]) -> ReadEnd {
    let Some((code, reason)) = payload.split_first_chunk() else {
        return if payload.is_empty() {
            ReadEnd::Closed(CloseReason::EMPTY)
        } else {
            violation("a close code is cut off")
        };
    };
    match (CloseCode::from(u16::from_be_bytes(*code)), str::from_utf8(reason)) {
        (code, _) if !code.is_allowed() => violation("the close code is not valid"),
        (code, Ok(reason)) => ReadEnd::Closed(CloseReason::new(code, reason)),
        (_, Err(_)) => invalid_text(),
    }
}

fn violation(reason: &str) -> ReadEnd {
    ReadEnd::Rejected(CloseReason::new(CloseCode::Protocol, reason))
}

fn invalid_text() -> ReadEnd {
    ReadEnd::Rejected(CloseReason::new(CloseCode::Invalid, "text must be UTF-8"))
}

fn silence() -> ReadEnd {
    ReadEnd::Rejected(CloseReason::new(CloseCode::Restart, "timed out waiting for the client"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt;
    use tokio_tungstenite::tungstenite::protocol::frame::Frame;

    use super::*;

    const BYTES_MAX: usize = 40_000;

    fn encode(mut frame: Frame, wire: &mut Vec<u8>) {
        frame.header_mut().mask = Some(rand::random());
        frame.format(wire).unwrap();
    }

    /// Reads everything from a connection that delivers at most `segment` bytes at once.
    fn read_all(wire: Vec<u8>, segment: usize) -> (Vec<Message>, ReadEnd) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let (mut client, server) = tokio::io::duplex(segment);
            let read = async move {
                let (mut reader, mut messages) =
                    (FrameReader::new(server, MessageBudget::unshared()), Vec::new());
                loop {
                    match reader.next(|| BYTES_MAX).await {
                        Ok(Incoming::Message(message, _)) => messages.push(message),
                        Ok(Incoming::Ping(payload)) => assert_eq!(payload, "ping"),
                        Err(end) => return (messages, end),
                    }
                }
            };
            tokio::join!(read, async move { client.write_all(&wire).await }).0
        })
    }

    fn code(end: ReadEnd) -> Option<u16> {
        match end {
            ReadEnd::Closed(reason) | ReadEnd::Rejected(reason) => reason.code.map(u16::from),
            ReadEnd::Disconnected => None,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_fragmentation_gives_the_same_messages(
            texts in prop::collection::vec((".{0,50}", 0..150_usize, any::<bool>()), 0..4),
            fragment in 1..9_000_usize,
            segment in prop_oneof![1..20_usize, 20..5_000_usize],
        ) {
            let (mut wire, mut sent) = (Vec::new(), Vec::new());
            for (text, repeats, is_binary) in texts {
                let mut rest = Bytes::from(text.repeat(repeats));
                sent.push(Message { is_binary, data: rest.clone() });
                let mut kind = if is_binary { Data::Binary } else { Data::Text };
                while {
                    let part = rest.split_to(rest.len().min(fragment));
                    encode(Frame::message(part, OpCode::Data(kind), rest.is_empty()), &mut wire);
                    encode(Frame::ping("ping"), &mut wire);
                    kind = Data::Continue;
                    !rest.is_empty()
                } {}
            }
            prop_assert_eq!(read_all(wire, segment), (sent, ReadEnd::Disconnected));
        }
    }

    #[test]
    fn each_violation_has_its_code() {
        let data = |kind, data: &[u8], is_final| Frame::message(data.to_vec(), OpCode::Data(kind), is_final);
        let close = |payload: &[u8]| Frame::from_payload(FrameHeader::default(), payload.to_vec().into());
        for (frames, expected) in [
            (vec![data(Data::Text, b"caf\xe9 ", false)], 1007),
            (vec![data(Data::Text, b"caf\xc3", true)], 1007),
            (vec![data(Data::Continue, b"", true)], 1002),
            (vec![data(Data::Text, b"", false), data(Data::Text, b"", true)], 1002),
            (vec![data(Data::Binary, &[0; BYTES_MAX], false), data(Data::Continue, b"x", true)], 1009),
            (vec![Frame::ping(vec![0; 126])], 1002),
            (vec![close(b"\x03")], 1002),
            (vec![close(b"\x03\xed")], 1002),
            (vec![close(b"\x03\xe8\xff")], 1007),
            (vec![close(b"\x0f\xa0bye")], 4000),
        ] {
            let mut wire = Vec::new();
            frames.into_iter().for_each(|frame| encode(frame, &mut wire));
            assert_eq!(code(read_all(wire, 1_000).1), Some(expected));
        }
        assert_eq!(code(read_all(b"\x81\x00".into(), 9).1), Some(1002), "an unmasked frame");
    }
}
