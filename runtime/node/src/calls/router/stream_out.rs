//! Forwards a call with streamed bodies to the shard's owner. Request and response chunks are forwarded as
//! they arrive.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use shardloom_control::FormatLevel;
use shardloom_host::{BodyPart, BodyStreams, IncomingBody, fields};
use shardloom_threads::run_on_call_threads;
use shardloom_transport::Tunnel;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{timeout, timeout_at};
use tokio_util::task::TaskTracker;

use super::forward::{ForwardAttempt, owner_changed};
use super::stream_chunks;
use crate::calls::outcome::CallResponse;
use crate::calls::route_state::{RouteState, RouteStep};
use crate::calls::streamed_bodies::StreamedBodies;
use crate::cluster::peers::PeerRequestError;
use crate::problem::Problem;
use crate::view::Workload;

/// The format level from which all nodes forward streamed calls.
pub(super) const STREAM_FORWARDING_SINCE: FormatLevel = FormatLevel(8);

/// The format level from which all nodes support trailers.
pub const TRAILERS_SINCE: FormatLevel = FormatLevel(9);

/// Forwards a call and returns once the response head arrives. A task in `tasks` continues to forward the
/// response body.
pub(super) async fn forward_stream(
    forward: &ForwardAttempt<'_>,
    workload: &Workload,
    routing: &mut RouteState,
    exchange: &StreamedBodies,
    tasks: &TaskTracker,
) -> RouteStep<Result<CallResponse, Problem>> {
    let ForwardAttempt { cluster, owner, formats, .. } = *forward;
    let call = match forward.encode(workload, routing) {
        Ok(call) => call,
        Err(problem) => return RouteStep::Done(Err(problem)),
    };
    let deadline = routing.call.deadline;
    let tunnel = match cluster.tunnel(owner.node, deadline).await {
        Ok(tunnel) => tunnel,
        // The bodies are untouched, so the call can be retried.
        Err(error) => return forward.handle_reply(Err(error), routing),
    };
    // Any later attempt finds the bodies consumed.
    let Some(streams) = exchange.take() else { return RouteStep::Retry };
    let (head, head_receiver) = oneshot::channel();
    tasks.spawn(run_on_call_threads(copy_bodies(tunnel, (call, formats), streams, head)));
    let received = tokio::select! {
        biased;
        received = timeout_at(deadline, head_receiver) => received,
        () = owner_changed(cluster, owner) => return RouteStep::RetryInDoubt,
    };
    let reply = match received {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(_)) => Err(PeerRequestError::Unknown("the peer closed the stream".into())),
        Err(_) => Err(PeerRequestError::Unknown("the deadline passed".into())),
    };
    forward.handle_reply(reply, routing)
}

/// Copies both bodies of a call until the response ends or the caller disconnects.
async fn copy_bodies(
    tunnel: Tunnel,
    (call, formats): (Bytes, FormatLevel),
    streams: BodyStreams,
    mut head: oneshot::Sender<Bytes>,
) {
    let (mut from, mut to) = split(tunnel);
    let BodyStreams { body, parts, idle_max } = streams;
    let sending = async {
        if stream_chunks::write(&mut to, &BodyPart::Data(call)).await.is_ok() {
            // If the end marker is missing, the owner reports a truncated body to the guest.
            let _ = match send(body, formats, &mut to).await {
                Ok(()) => to.flush().await,
                Err(_) => to.shutdown().await,
            };
        }
        // The owner may reply before it has read the whole request, or without reading it.
        std::future::pending::<()>().await;
    };
    let receiving = async {
        tokio::select! {
            reply = stream_chunks::read(&mut from) => match reply {
                Ok(BodyPart::Data(reply)) => drop(head.send(reply)),
                _ => return,
            },
            // The caller is no longer waiting for the reply.
            () = head.closed() => return,
        }
        let receiver_watch = parts.clone();
        tokio::select! {
            () = receive(&mut from, parts, idle_max) => {}
            () = receiver_watch.closed() => {}
        }
    };
    tokio::select! {
        () = sending => {}
        () = receiving => {}
    }
}

async fn send(
    mut body: IncomingBody,
    formats: FormatLevel,
    to: &mut (impl AsyncWrite + Unpin),
) -> Result<(), String> {
    while let Some(frame) = body.frame().await {
        let part = match frame.map_err(|error| error.to_string())?.into_data() {
            Ok(data) => BodyPart::Data(data),
            Err(frame) if formats >= TRAILERS_SINCE => {
                BodyPart::Trailers(frame.trailers_ref().map(fields::from_http).unwrap_or_default())
            }
            Err(_) => continue,
        };
        stream_chunks::write(to, &part).await.map_err(|error| error.to_string())?;
    }
    stream_chunks::write(to, &BodyPart::End).await.map_err(|error| error.to_string())
}

/// Forwards the response body. If the end marker is missing, the caller sees an incomplete response.
async fn receive(from: &mut (impl AsyncRead + Unpin), parts: mpsc::Sender<BodyPart>, idle_max: Duration) {
    while let Ok(Ok(part)) = timeout(idle_max, stream_chunks::read(from)).await {
        let ended = part == BodyPart::End;
        if !matches!(timeout(idle_max, parts.send(part)).await, Ok(Ok(()))) || ended {
            return;
        }
    }
}
