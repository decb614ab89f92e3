//! A connection to a peer: its close codes and errors, and the meaning of its reply frames.

use std::time::Instant;

use bytes::Bytes;
use quinn::{Connection, ConnectionError};

use crate::class::TrafficClass;
use crate::error::{Delivery, PeerTarget, TransportError, UNSUPPORTED_RELEASE};
use crate::frame::{FrameError, FrameHeader, FrameKind};

/// The application error codes sent when a QUIC connection is closed.
pub(crate) mod close_code {
    use quinn::VarInt;

    pub(crate) const NORMAL: VarInt = VarInt::from_u32(0);
    pub(crate) const PROTOCOL: VarInt = VarInt::from_u32(1);
    /// Sent only before anything has been handled.
    pub(crate) const NOT_ALLOWED: VarInt = VarInt::from_u32(2);
    pub(crate) const OVERLOADED: VarInt = VarInt::from_u32(3);
    /// The peer's certificate is no longer trusted. Its earlier messages may have been handled.
    pub(crate) const RETIRED: VarInt = VarInt::from_u32(4);
}

/// The QUIC error for a handshake in which both ends have no protocol version in common (RFC 9001, 8.1).
const NO_APPLICATION_PROTOCOL: u64 = 0x178;

#[derive(Clone)]
pub(crate) struct PeerConnection {
    pub(crate) connection: Connection,
    pub(crate) peer: PeerTarget,
}

/// Closes a dialled connection once neither end uses it.
pub(crate) struct CloseGuard(pub(crate) Connection);

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.0.close(close_code::NORMAL, b"no longer used");
    }
}

impl PeerConnection {
    /// Returns the error for a closed connection. A rejected certificate is reported as a connect error,
    /// because the peer has then read nothing.
    pub(crate) fn closed_error(&self, delivery: Delivery) -> TransportError {
        let Some(error) = self.connection.close_reason() else {
            return TransportError::Lost { delivery, reason: "the stream was closed".to_owned() };
        };
        match rejection_reason(&error) {
            Some(reason) => {
                let address = self.connection.remote_address();
                TransportError::Connect { node: self.peer, address, reason }
            }
            None => TransportError::Lost { delivery, reason: error.to_string() },
        }
    }
}

/// Returns the reason if the peer rejected this node's certificate, or this node rejected the peer's.
pub(crate) fn rejection_reason(error: &ConnectionError) -> Option<String> {
    let (code, reason) = match error {
        ConnectionError::TransportError(error) => (u64::from(error.code), error.reason.clone()),
        ConnectionError::ConnectionClosed(close) => {
            (u64::from(close.error_code), String::from_utf8_lossy(&close.reason).into_owned())
        }
        ConnectionError::ApplicationClosed(close) if close.error_code == close_code::NOT_ALLOWED => {
            return Some(String::from_utf8_lossy(&close.reason).into_owned());
        }
        _ => return None,
    };
    match code {
        NO_APPLICATION_PROTOCOL => Some(UNSUPPORTED_RELEASE.to_owned()),
        // RFC 9000, 20.1: 0x100 to 0x1ff are TLS alerts.
        0x100..0x200 => Some(reason),
        _ => None,
    }
}

/// Converts a reply frame to the caller's result.
pub(crate) fn reply_result(
    class: TrafficClass,
    header: FrameHeader,
    body: Bytes,
) -> Result<Result<Bytes, TransportError>, FrameError> {
    Ok(match header.kind {
        FrameKind::Reply => Ok(body),
        FrameKind::Overloaded => Err(TransportError::Overloaded { class, at_peer: true }),
        FrameKind::Expired => Err(TransportError::Deadline { delivery: Delivery::Unknown }),
        FrameKind::Failed => Err(TransportError::Failed),
        FrameKind::Request | FrameKind::OneWay | FrameKind::Cancel => {
            return Err(FrameError::UnexpectedKind(header.kind));
        }
    })
}

/// Returns the remaining time, rounded up so that the peer does not time out first.
pub(crate) fn remaining_ms(deadline: Instant, now: Instant) -> u32 {
    u32::try_from(deadline.saturating_duration_since(now).as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
}
