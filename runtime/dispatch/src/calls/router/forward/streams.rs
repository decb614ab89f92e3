//! Forwards calls with streamed bodies over a [`Tunnel`]: `forward_stream` is the sending side, and
//! [`handle_stream`] is the owner's.
//!
//! Each direction carries the usual call or reply message, followed by the body in chunks.
//!
//! ```text
//! chunk    | length (u32, little-endian) | data     |  an empty chunk ends a complete body
//! trailers | length with the top bit set | postcard |  before the end
//! ```

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use shardloom_host::{BodyError, BodyPart, BodyStreams, IncomingBody, fields};
use shardloom_protocol::call::Call;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::peer::{PeerReply, PeerRequest, RelayRequest};
use shardloom_sharding::ids::NodeId;
use shardloom_threads::run_on_call_threads;
use shardloom_transport::{TrafficClass, Tunnel};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, split};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::TaskTracker;

use super::{ForwardAttempt, owner_changed};
use crate::access::Identity;
use crate::calls::request::StreamedBodies;
use crate::calls::router::relays::{Relays, wrap};
use crate::calls::router::{CallRouter, RouteState, RouteStep};
use crate::cluster::ClusterClient;
use crate::cluster::peers::PeerRequestError;
use crate::view::Workload;

/// The maximum chunk size. It must fit a call message with its headers, and a slightly larger reply message.
const CHUNK_BYTES_MAX: u32 = 16 << 20;

/// The bit in the length prefix that marks trailers.
const TRAILERS_FLAG: u32 = 1 << 31;

/// The number of response chunks to buffer for the other node. A guest that gets further ahead blocks.
const PARTS_MAX: usize = 2;

/// Forwards a call and returns once the response head arrives. A task in `tasks` continues to forward the
/// response body.
pub(super) async fn forward_stream(
    forward: &ForwardAttempt<'_>,
    workload: &Workload,
    route_state: &mut RouteState,
    bodies: &StreamedBodies,
    tasks: &TaskTracker,
) -> RouteStep {
    let ForwardAttempt { cluster, relays, owner, .. } = *forward;
    let call = match forward.encode(workload, route_state) {
        Ok(call) => call,
        Err(problem) => return RouteStep::Done(Err(problem)),
    };
    let deadline = route_state.call.deadline;
    let (next, tunnel, call) = match open_tunnel(forward, call, deadline).await {
        Ok(opened) => opened,
        // The bodies are untouched, so the call can be retried.
        Err(error) => return forward.handle_reply(Err(error), route_state),
    };
    // Any later attempt finds the bodies consumed.
    let Some(streams) = bodies.take() else { return RouteStep::Retry };
    let (head, head_receiver) = oneshot::channel();
    tasks.spawn(run_on_call_threads(copy_bodies(tunnel, call, streams, head)));
    let reply = async {
        match timeout_at(deadline, head_receiver).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_)) => Err(PeerRequestError::Unknown("the peer closed the stream".into())),
            Err(_) => Err(PeerRequestError::Unknown("the deadline passed".into())),
        }
    };
    let attempt = async {
        // A closed stream does not mark the link as broken: a relay closes it when its own next link fails.
        let reply = relays.on_link(next, deadline, async { Ok(reply.await) }).await.flatten();
        let is_unanswered = reply.is_err();
        let step = forward.handle_reply(reply, route_state);
        if is_unanswered {
            forward.cancel(workload, route_state).await;
        }
        step
    };
    tokio::select! {
        biased;
        step = attempt => step,
        () = owner_changed(cluster, owner) => RouteStep::RetryInDoubt,
    }
}

/// Opens a tunnel to the owner, or to a relay. Returns that node, the tunnel and its first message.
async fn open_tunnel(
    forward: &ForwardAttempt<'_>,
    call: Bytes,
    deadline: Instant,
) -> Result<(NodeId, Tunnel, Bytes), PeerRequestError> {
    let ForwardAttempt { cluster, relays, path, .. } = *forward;

    let (next, message) = match path.needs_relay.then(|| relays.pick_relay(cluster, path.to)).flatten() {
        None => (path.to, call),
        Some(relay) => (relay, wrap(path.to, TrafficClass::Requests, call, deadline)?),
    };
    match relays.on_link(next, deadline, cluster.tunnel(next, deadline)).await {
        Ok(tunnel) => Ok((next, tunnel, message)),
        Err(PeerRequestError::Unknown(reason)) => Err(PeerRequestError::NotSent(reason)),
        Err(error) => Err(error),
    }
}

/// Relays a streamed call for another node, until that node closes the tunnel.
pub async fn relay_stream(relays: &Relays, cluster: &ClusterClient, relay: RelayRequest, inbound: Tunnel) {
    let deadline = Instant::now() + Duration::from_millis(relay.time_left_ms.into());
    let Ok(outbound) = relays.on_link(relay.to, deadline, cluster.tunnel(relay.to, deadline)).await else {
        return;
    };
    let stop_signal = inbound.stopped();
    let ((mut from_sender, mut to_sender), (from_owner, mut to_owner)) = (split(inbound), split(outbound));
    // After an error, the missing end marker tells the receiver that the body is incomplete.
    let copy_request = async {
        let _ = write_chunk(&mut to_owner, &BodyPart::Data(relay.request)).await;
        let _ = tokio::io::copy(&mut from_sender, &mut to_owner).await;
        let _ = to_owner.shutdown().await;
    };
    let copy_response = async {
        let mut from_owner = BufReader::new(from_owner);
        // As on a direct path, a failed probe does not end a response that has started.
        let start = async { Ok(from_owner.fill_buf().await.is_ok()) };
        if matches!(relays.on_link(relay.to, deadline, start).await, Ok(true)) {
            let _ = tokio::io::copy_buf(&mut from_owner, &mut to_sender).await;
        }
        let _ = to_sender.shutdown().await;
    };
    tokio::select! {
        _ = futures::future::join(copy_request, copy_response) => {}
        () = stop_signal => {}
    }
}

/// Copies both bodies of a call until the response ends or the caller disconnects.
async fn copy_bodies(tunnel: Tunnel, call: Bytes, streams: BodyStreams, mut head: oneshot::Sender<Bytes>) {
    let (mut reader, mut writer) = split(tunnel);
    let BodyStreams { body, parts, idle_max } = streams;
    let send_task = async {
        if write_chunk(&mut writer, &BodyPart::Data(call)).await.is_ok() {
            // If the end marker is missing, the owner reports a truncated body to the guest.
            let _ = match send_request_body(body, &mut writer).await {
                Ok(()) => writer.flush().await,
                Err(_) => writer.shutdown().await,
            };
        }
        // The owner may reply before it has read the whole request, or without reading it.
        std::future::pending::<()>().await;
    };
    let receive_task = async {
        tokio::select! {
            reply = read_chunk(&mut reader) => match reply {
                Ok(BodyPart::Data(reply)) => drop(head.send(reply)),
                _ => return,
            },
            // The caller is no longer waiting for the reply.
            () = head.closed() => return,
        }
        let receiver_watch = parts.clone();
        tokio::select! {
            () = receive_response_body(&mut reader, parts, idle_max) => {}
            () = receiver_watch.closed() => {}
        }
    };
    tokio::select! {
        () = send_task => {}
        () = receive_task => {}
    }
}

async fn send_request_body(
    mut body: IncomingBody,

    writer: &mut (impl AsyncWrite + Unpin),
) -> Result<(), String> {
    while let Some(frame) = body.frame().await {
        let part = match frame.map_err(|error| error.to_string())?.into_data() {
            Ok(data) => BodyPart::Data(data),
            Err(frame) => BodyPart::Trailers(frame.trailers_ref().map(fields::from_http).unwrap_or_default()),
        };
        write_chunk(writer, &part).await.map_err(|error| error.to_string())?;
    }
    write_chunk(writer, &BodyPart::End).await.map_err(|error| error.to_string())
}

/// Forwards the response body. If the end marker is missing, the caller sees an incomplete response.
async fn receive_response_body(
    reader: &mut (impl AsyncRead + Unpin),
    parts: mpsc::Sender<BodyPart>,
    idle_max: Duration,
) {
    while let Ok(Ok(part)) = timeout(idle_max, read_chunk(reader)).await {
        let is_last = part == BodyPart::End;
        if !matches!(timeout(idle_max, parts.send(part)).await, Ok(Ok(()))) || is_last {
            return;
        }
    }
}

/// Handles a streamed call from another node. `client` extracts the call and its caller's identity from the
/// request.
pub async fn handle_stream(
    router: &CallRouter,
    call: Call,
    identity: Identity,
    tunnel: Tunnel,
    idle_max: Duration,
) {
    let stop_signal = tunnel.stopped();
    let (reader, mut writer) = split(tunnel);
    let serve_task = async {
        let (parts, mut part_receiver) = mpsc::channel(PARTS_MAX);
        let streams = BodyStreams { body: receive_request_body(reader, idle_max), parts, idle_max };
        let bodies = Arc::new(StreamedBodies::new(streams));
        let has_limit = call.limit.is_some();
        let reply = router.handle_forwarded(call, Operation::Call, identity, Some(Arc::clone(&bodies))).await;
        let clock = has_limit.then(|| router.start_guard.now());
        let Ok(reply) = PeerReply::Call(reply).encode_with_clock(clock) else { return };
        if write_chunk(&mut writer, &BodyPart::Data(reply)).await.is_err() {
            return;
        }
        if !bodies.is_taken() {
            // There is no body, and no guest to send the end marker.
            let _ = write_chunk(&mut writer, &BodyPart::End).await;
        }
        while bodies.is_taken()
            && let Some(part) = part_receiver.recv().await
        {
            if write_chunk(&mut writer, &part).await.is_err() || part == BodyPart::End {
                break;
            }
        }
        let _ = writer.shutdown().await;
        // Written data may be in transit until the other node closes its end.
        let _ = timeout(idle_max, std::future::pending::<()>()).await;
    };
    tokio::select! {
        () = serve_task => {}
        () = stop_signal => {}
    }
}

fn receive_request_body(reader: impl AsyncRead + Send + Unpin + 'static, idle_max: Duration) -> IncomingBody {
    let parts = stream::try_unfold(Some(reader), move |reader| async move {
        let Some(mut reader) = reader else { return Ok(None) };
        match timeout(idle_max, read_chunk(&mut reader)).await {
            Ok(Ok(BodyPart::Data(data))) => Ok(Some((Frame::data(data), Some(reader)))),
            Ok(Ok(BodyPart::Trailers(fields))) => {
                Ok(Some((Frame::trailers(fields::to_http(&fields)), Some(reader))))
            }
            Ok(Ok(BodyPart::End)) => Ok(None),
            Ok(Err(error)) => Err(BodyError::Aborted(error.to_string())),
            Err(_) => Err(BodyError::Idle(idle_max)),
        }
    });
    StreamBody::new(parts).boxed_unsync()
}

/// Writes one chunk.
async fn write_chunk(writer: &mut (impl AsyncWrite + Unpin), part: &BodyPart) -> io::Result<()> {
    match part {
        // An empty chunk would mark the end of the body.
        BodyPart::Data(data) if data.is_empty() => Ok(()),
        BodyPart::Data(data) => write_bytes(writer, data, 0).await,
        BodyPart::Trailers(fields) => {
            let fields = postcard::to_vec(fields).map_err(io::Error::other)?;
            write_bytes(writer, &fields, TRAILERS_FLAG).await
        }
        BodyPart::End => write_bytes(writer, b"", 0).await,
    }
}

async fn write_bytes(writer: &mut (impl AsyncWrite + Unpin), part: &[u8], kind: u32) -> io::Result<()> {
    let bytes = u32::try_from(part.len()).ok().filter(|bytes| *bytes <= CHUNK_BYTES_MAX);
    let bytes = bytes.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "chunk is too large"))?;
    writer.write_all(&(bytes | kind).to_le_bytes()).await?;
    writer.write_all(part).await
}

/// Reads the next chunk.
async fn read_chunk(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<BodyPart> {
    let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
    let prefix = reader.read_u32_le().await?;
    let bytes = prefix & !TRAILERS_FLAG;
    if bytes > CHUNK_BYTES_MAX {
        return Err(invalid(format!("chunk of {bytes} bytes is too large")));
    }
    if prefix == 0 {
        return Ok(BodyPart::End);
    }
    let mut part = vec![0; bytes as usize];
    reader.read_exact(&mut part).await?;
    if prefix == bytes {
        return Ok(BodyPart::Data(part.into()));
    }
    postcard::from_bytes(&part).map(BodyPart::Trailers).map_err(|error| invalid(format!("{error:?}")))
}

/// Sends the request with which every tunnel starts.
pub async fn write_request(tunnel: &mut Tunnel, request: &PeerRequest) -> io::Result<()> {
    write_chunk(tunnel, &BodyPart::Data(request.encode().map_err(io::Error::other)?)).await
}

pub async fn read_request(tunnel: &mut Tunnel, idle_max: Duration) -> Option<PeerRequest> {
    let Ok(Ok(BodyPart::Data(bytes))) = timeout(idle_max, read_chunk(tunnel)).await else { return None };
    let warn = |_: &_| tracing::warn!("peer opened a stream with an invalid request");
    PeerRequest::decode(&bytes).inspect_err(warn).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn chunks_round_trip_and_truncation_fails() {
        let (mut writer, mut reader) = tokio::io::duplex(1024);
        let data = |bytes: &'static [u8]| BodyPart::Data(Bytes::from_static(bytes));
        let trailers = BodyPart::Trailers(vec![("grpc-status".into(), "0".into())]);
        let parts = [data(b"some"), data(b"more"), trailers, BodyPart::End];
        write_chunk(&mut writer, &data(b"")).await.unwrap();
        for part in &parts {
            write_chunk(&mut writer, part).await.unwrap();
        }
        for part in parts {
            assert_eq!(read_chunk(&mut reader).await.unwrap(), part);
        }
        writer.write_all(&7_u32.to_le_bytes()).await.unwrap();
        drop(writer);
        assert!(read_chunk(&mut reader).await.is_err());
    }
}
