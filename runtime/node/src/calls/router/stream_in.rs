//! The owner's side of a forwarded call with streamed bodies.

use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use shardloom_host::{BodyError, BodyPart, BodyStreams, IncomingBody, fields};
use shardloom_protocol::call::Call;
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_transport::Tunnel;
use tokio::io::{AsyncRead, AsyncWriteExt, split};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::stream_out::TRAILERS_SINCE;
use super::{CallRouter, stream_chunks};
use crate::access::Identity;
use crate::calls::call_kind::CallKind;
use crate::calls::streamed_bodies::StreamedBodies;

/// The number of response chunks to buffer for the other node. A guest that gets further ahead blocks.
const PARTS_MAX: usize = 2;

/// Handles a streamed call from another node. `client` extracts the call and its caller's identity from the
/// request.
pub async fn handle_stream(
    router: &CallRouter,
    client: impl Fn(PeerRequest) -> Option<(Call, Identity)>,
    tunnel: Tunnel,
    idle_max: Duration,
) {
    let abandoned = tunnel.stopped();
    let (mut from, mut to) = split(tunnel);
    let answered = async {
        let Ok(Ok(BodyPart::Data(bytes))) = timeout(idle_max, stream_chunks::read(&mut from)).await else {
            return;
        };
        let Some((call, identity)) = PeerRequest::decode(&bytes).ok().and_then(client) else {
            tracing::warn!("peer forwarded an invalid streaming call");
            return;
        };
        let (parts, mut received) = mpsc::channel(PARTS_MAX);
        let streams = BodyStreams { body: incoming(from, idle_max), parts, idle_max };
        let exchange = Arc::new(StreamedBodies::new(streams, String::new()));
        let has_limit = call.limit.is_some();
        let reply =
            router.handle_forwarded(call, (CallKind::Call, identity), Some(Arc::clone(&exchange))).await;
        let clock = has_limit.then(|| router.start_guard.now());
        let Ok(reply) = PeerReply::Call(reply).encode_with_clock(clock) else { return };
        if stream_chunks::write(&mut to, &BodyPart::Data(reply)).await.is_err() {
            return;
        }
        if !exchange.is_taken() {
            // There is no body, and no guest to send the end marker.
            let _ = stream_chunks::write(&mut to, &BodyPart::End).await;
        }
        while exchange.is_taken()
            && let Some(part) = received.recv().await
        {
            if matches!(part, BodyPart::Trailers(_)) && router.formats() < TRAILERS_SINCE {
                continue;
            }
            if stream_chunks::write(&mut to, &part).await.is_err() || part == BodyPart::End {
                break;
            }
        }
        let _ = to.shutdown().await;
        // Written data may be in transit until the other node closes its end.
        let _ = timeout(idle_max, std::future::pending::<()>()).await;
    };
    tokio::select! {
        () = answered => {}
        () = abandoned => {}
    }
}

fn incoming(from: impl AsyncRead + Send + Unpin + 'static, idle_max: Duration) -> IncomingBody {
    let parts = stream::try_unfold(Some(from), move |from| async move {
        let Some(mut from) = from else { return Ok(None) };
        match timeout(idle_max, stream_chunks::read(&mut from)).await {
            Ok(Ok(BodyPart::Data(data))) => Ok(Some((Frame::data(data), Some(from)))),
            Ok(Ok(BodyPart::Trailers(fields))) => {
                Ok(Some((Frame::trailers(fields::to_http(&fields)), Some(from))))
            }
            Ok(Ok(BodyPart::End)) => Ok(None),
            Ok(Err(error)) => Err(BodyError::Aborted(error.to_string())),
            Err(_) => Err(BodyError::Idle(idle_max)),
        }
    });
    StreamBody::new(parts).boxed_unsync()
}
