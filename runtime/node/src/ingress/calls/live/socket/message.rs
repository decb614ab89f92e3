//! WebSocket messages and close reasons, and how a handler's replies and errors map to them.

use std::sync::Arc;

use bytes::Bytes;
use shardloom::calls::in_flight::InFlightShare;
use shardloom::problem::{Code, Problem};
use shardloom_protocol::call::{Executed, GuestReply};
use shardloom_protocol::live::{CloseFrame, FRAME_HEADER, FeedEvent};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use crate::ingress::calls::live::subscription::SubscriptionEnd;

/// The values of [`FRAME_HEADER`].
const TEXT: &str = "text";
const BINARY: &str = "binary";
const NONE: &str = "none";

/// The close code that IANA has registered as "Unauthorized".
const UNAUTHORIZED: CloseCode = CloseCode::Iana(3000);

/// A complete message in either direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(super) is_binary: bool,
    /// UTF-8, unless the message is binary.
    pub(super) data: Bytes,
}

impl Message {
    /// The input of a connect hook. Its reply is text by default.
    pub(super) const EMPTY: Message = Message { is_binary: false, data: Bytes::new() };

    /// Returns the request header that gives the frame type.
    pub(super) fn frame_header(&self) -> (String, String) {
        (FRAME_HEADER.to_owned(), self.frame_type().to_owned())
    }

    fn frame_type(&self) -> &'static str {
        if self.is_binary { BINARY } else { TEXT }
    }

    /// Returns the message for a handler's reply to this one, if there is anything to send.
    pub(super) fn reply(&self, reply: &GuestReply) -> Option<Message> {
        from_reply(reply, (!reply.body.is_empty()).then(|| self.frame_type()))
    }

    /// Counts the message against the in-flight limit until it is sent.
    pub(crate) fn track(self, in_flight: &Arc<InFlightShare>) -> Result<Message, Problem> {
        Ok(Message { data: in_flight.track_reply(self.data)?, ..self })
    }
}

impl From<FeedEvent> for Message {
    fn from(event: FeedEvent) -> Message {
        Message { is_binary: event.is_binary, data: event.data }
    }
}

/// Returns the message for the reply to the opening request, unless the handler omits it.
pub(crate) fn opening_message(reply: &GuestReply) -> Option<Message> {
    from_reply(reply, Some(TEXT))
}

/// Converts a reply to the frame type that it names, or else to `default_type`. Text that is not UTF-8 is
/// sent as binary, because the client would fail the connection.
fn from_reply(reply: &GuestReply, default_type: Option<&str>) -> Option<Message> {
    let named_type = reply.header(FRAME_HEADER).map(str::trim);
    let named_type = [TEXT, BINARY, NONE]
        .into_iter()
        .find(|known| named_type.is_some_and(|name| name.eq_ignore_ascii_case(known)));
    let frame_type = named_type.or(default_type).filter(|frame_type| *frame_type != NONE)?;
    let is_binary = frame_type == BINARY || str::from_utf8(&reply.body).is_err();
    Some(Message { is_binary, data: reply.body.clone() })
}

/// Converts the error of a client's message to a reply or a close reason. If the message may still take
/// effect, the socket is closed so that no later message runs.
pub(super) fn error_reply(problem: &Problem) -> Result<Message, CloseReason> {
    match problem.code {
        Code::UnknownWorkload => Err(SubscriptionEnd::Unavailable.into()),
        Code::Unauthenticated => Err(SubscriptionEnd::Unauthenticated(problem.detail.clone()).into()),
        Code::Forbidden => Err(SubscriptionEnd::Rejected(problem.detail.clone()).into()),
        Code::Refused => Err(CloseReason::reload()),
        _ if problem.executed == Executed::Unknown => Err(CloseReason::new(
            CloseCode::Restart,
            format!("a message may not have run: {}", problem.detail),
        )),
        _ => Ok(Message {
            is_binary: false,
            data: serde_json::to_vec(&problem.body()).unwrap_or_default().into(),
        }),
    }
}

/// Converts the error of a hook to a close reason. The client's protocol has no place for an error reply, and
/// later messages may depend on the failed one.
pub(super) fn hook_failure(problem: &Problem) -> CloseReason {
    error_reply(problem)
        .err()
        .unwrap_or_else(|| CloseReason::from_status(problem.code.status(), &problem.detail))
}

/// The contents of a close frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CloseReason {
    /// `None` answers a close frame without a code.
    pub(super) code: Option<CloseCode>,
    text: String,
}

impl CloseReason {
    pub(super) const EMPTY: CloseReason = CloseReason { code: None, text: String::new() };

    pub(super) fn new(code: CloseCode, text: impl Into<String>) -> CloseReason {
        let mut text = text.into();
        text.truncate(text.floor_char_boundary(CloseFrame::REASON_BYTES_MAX));
        CloseReason { code: Some(code), text }
    }

    /// Returns the reason for a hook that ended with this HTTP error status.
    pub(super) fn from_status(status: u16, text: &str) -> CloseReason {
        let code = match status {
            429 | 503 => CloseCode::Again,
            500.. => CloseCode::Error,
            _ => CloseCode::Policy,
        };
        CloseReason::new(code, text)
    }

    pub(super) fn reload() -> CloseReason {
        CloseReason::new(CloseCode::Restart, "reconnect and reload the state")
    }

    /// Returns the frame as a close hook sees it.
    pub(super) fn to_frame(&self) -> CloseFrame {
        CloseFrame { code: self.code.unwrap_or(CloseCode::Status).into(), reason: self.text.clone() }
    }

    pub(super) fn payload(&self) -> Bytes {
        let with_code = |code| [&u16::from(code).to_be_bytes(), self.text.as_bytes()].concat();
        self.code.map(with_code).unwrap_or_default().into()
    }
}

impl From<CloseFrame> for CloseReason {
    fn from(CloseFrame { code, reason }: CloseFrame) -> CloseReason {
        CloseReason::new(code.into(), reason)
    }
}

impl From<SubscriptionEnd> for CloseReason {
    fn from(end: SubscriptionEnd) -> CloseReason {
        match end {
            SubscriptionEnd::Unavailable => {
                CloseReason::new(CloseCode::Away, "this node no longer serves the connection")
            }
            SubscriptionEnd::Unauthenticated(reason) => CloseReason::new(UNAUTHORIZED, reason),
            SubscriptionEnd::Rejected(reason) => CloseReason::new(CloseCode::Policy, reason),
            SubscriptionEnd::Failed(reason) => CloseReason::new(CloseCode::Error, reason),
        }
    }
}
