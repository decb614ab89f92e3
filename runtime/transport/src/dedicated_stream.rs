//! The client side of a request on a dedicated stream, used for large bodies and for all of
//! [`TrafficClass::Bulk`] and [`TrafficClass::Join`].

use std::time::Instant;

use bytes::Bytes;
use quinn::{SendStream, VarInt};
use tokio::time::timeout_at;

use crate::class::TrafficClass;
use crate::connection::{PeerConnection, remaining_ms, reply_result};
use crate::error::{Delivery, TransportError};
use crate::frame::{FrameBatch, FrameKind, StreamType, encode_stream_header};
use crate::options::PeerOptions;
use crate::reader::{FrameReadError, FrameReader};

/// Sends one request on a dedicated stream and waits for the reply.
pub(crate) async fn request_on_dedicated_stream(
    conn: &PeerConnection,
    options: &PeerOptions,
    class: TrafficClass,
    body: Bytes,
    deadline: Instant,
) -> Result<Bytes, TransportError> {
    let mut delivery = Delivery::NotSent;
    let exchange = async {
        let open_result = conn.connection.open_bi().await;
        let (send, receive) = open_result.map_err(|_| conn.closed_error(Delivery::NotSent))?;
        // Fails only if the connection is closed, which the write detects.
        let _ = send.set_priority(class.priority());
        let mut guard = SendGuard { stream: send, complete: false };
        let mut batch = FrameBatch::default();
        batch.push(0, FrameKind::Request, remaining_ms(deadline, Instant::now()), body);
        let mut writes = vec![Bytes::copy_from_slice(&encode_stream_header(class, StreamType::Dedicated))];
        writes.append(batch.writes());
        let mut reader = FrameReader::new(receive, options.limits(class).body_bytes_max);
        let write_result = guard.stream.write_all_chunks(&mut writes).await;
        guard.complete = write_result.is_ok();
        match write_result {
            Ok(()) => delivery = Delivery::Unknown,
            // The peer rejected the rest of the request, and gives the reason in its reply.
            Err(quinn::WriteError::Stopped(_)) => {}
            Err(_) => return Err(conn.closed_error(Delivery::NotSent)),
        }
        drop(guard);
        let header = match reader.header().await {
            Ok(Some(header)) => header,
            Ok(None) => {
                return Err(TransportError::Lost { delivery, reason: "no reply received".to_owned() });
            }
            Err(FrameReadError::Frame(error)) => {
                return Err(TransportError::Lost { delivery, reason: error.to_string() });
            }
            Err(_) => return Err(conn.closed_error(delivery)),
        };
        let body = reader.body().await.map_err(|_| conn.closed_error(delivery))?;
        reply_result(class, header, body)
            .unwrap_or_else(|error| Err(TransportError::Lost { delivery, reason: error.to_string() }))
    };
    match timeout_at(deadline.into(), exchange).await {
        Ok(result) => result,
        Err(_) => Err(TransportError::Deadline { delivery }),
    }
}

/// A guard that finishes or resets a stream on drop, so that the peer does not wait for the rest of a
/// cancelled request.
struct SendGuard {
    stream: SendStream,
    complete: bool,
}

impl Drop for SendGuard {
    fn drop(&mut self) {
        // Both fail only if the peer has already stopped the stream.
        if self.complete {
            let _ = self.stream.finish();
        } else {
            let _ = self.stream.reset(VarInt::from_u32(0));
        }
    }
}
