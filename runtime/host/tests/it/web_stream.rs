//! `web-stream`, and streamed bodies in general.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream;
use http_body::Frame;
use http_body_util::{BodyExt, Empty, StreamBody};
use shardloom_host::{
    BodyError, BodyPart, BodyStreams, CallError, CallOutput, HandlerInstance, IncomingBody,
    ResponseStreamError, TimeoutKind,
};
use tokio::sync::{mpsc, oneshot};

use crate::fixture::{Fixture, far_deadline};
use crate::state::TestState;
use crate::web::http_request;

/// Enough parts to exceed the limit of a buffered request or response.
const LARGE_PARTS: u64 = 512;
const PART_BYTES: usize = 64 << 10;
/// Maximum bytes in flight through the host. This is far below the size of the whole body.
const IN_FLIGHT_BYTES_MAX: u64 = 4 << 20;
/// An idle timeout that only a stalled stream reaches.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

fn empty_body() -> IncomingBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Returns a large body that adds the bytes read from it to `bytes_consumed`.
fn large_body(bytes_consumed: Arc<AtomicU64>) -> IncomingBody {
    let frames = (0..LARGE_PARTS).map(move |_| {
        bytes_consumed.fetch_add(PART_BYTES as u64, Ordering::Relaxed);
        Ok::<_, BodyError>(Frame::data(Bytes::from_static(&[b'x'; PART_BYTES])))
    });
    StreamBody::new(stream::iter(frames)).boxed_unsync()
}

/// The outcome of a streamed call.
pub(crate) struct StreamedResponse {
    pub(crate) head: CallOutput,
    pub(crate) body: Vec<u8>,
    pub(crate) trailers: Vec<(String, String)>,
    complete: bool,
    pub(crate) result: Result<(), ResponseStreamError>,
}

/// Runs a streamed call and reads its response. `keep_reading` receives the byte count so far, and returns
/// whether to continue.
pub(crate) async fn run(
    state: &TestState,
    instance: &mut HandlerInstance,
    path: &str,
    body: IncomingBody,
    deadline: Instant,
    mut keep_reading: impl FnMut(u64) -> bool,
) -> StreamedResponse {
    let (parts, mut part_receiver) = mpsc::channel(1);
    let (head, head_receiver) = oneshot::channel();
    let streams = BodyStreams { body, parts, idle_max: IDLE_TIMEOUT };
    let stream_task = instance.stream(http_request("POST", path, ""), streams, deadline, state.view(), head);
    let mut trailers = Vec::new();
    let read_task = async {
        let head = head_receiver.await.unwrap();
        state.apply(&head.writes);
        let (mut body, mut complete) = (Vec::new(), false);
        while let Some(part) = part_receiver.recv().await {
            match part {
                BodyPart::Data(bytes) => body.extend(bytes),
                BodyPart::Trailers(fields) => trailers = fields,
                BodyPart::End => complete = true,
            }
            if !keep_reading(body.len() as u64) {
                break;
            }
        }
        drop(part_receiver);
        (head, body, complete)
    };
    let (result, (head, body, complete)) = tokio::join!(stream_task, read_task);
    assert!(instance.is_dead(), "an instance streams once");
    StreamedResponse { head, body, trailers, complete, result }
}

async fn fetch(state: &TestState, fixture: &Fixture, guest: &str, path: &str) -> StreamedResponse {
    let mut instance = fixture.instance(guest).await;
    run(state, &mut instance, path, empty_body(), far_deadline(), |_| true).await
}

#[tokio::test]
async fn large_bodies_are_never_buffered() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    for (guest, path) in [("web-stream", "/echo"), ("web-new", "/up")] {
        let bytes_consumed = Arc::new(AtomicU64::new(0));
        let mut instance = fixture.instance(guest).await;
        let mut ahead_max = 0;
        let response = run(
            &state,
            &mut instance,
            path,
            large_body(Arc::clone(&bytes_consumed)),
            far_deadline(),
            |bytes_read| {
                ahead_max = ahead_max.max(bytes_consumed.load(Ordering::Relaxed).saturating_sub(bytes_read));
                true
            },
        )
        .await;
        assert_eq!((response.result, response.complete), (Ok(()), true), "{guest}");
        let bytes_read = response.body.iter().filter(|byte| **byte == b'x').count() as u64;
        assert_eq!(bytes_read, LARGE_PARTS * PART_BYTES as u64, "{guest}");
        assert!(ahead_max < IN_FLIGHT_BYTES_MAX, "{guest}: {ahead_max} bytes were in flight at once");
    }
}

#[tokio::test]
async fn writes_after_head_are_rejected() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let late_response = fetch(&state, &fixture, "web-stream", "/late").await;
    assert_eq!(late_response.result, Ok(()));
    let message = String::from_utf8(late_response.body).unwrap();
    assert!(
        message.contains("refused") && message.contains("response headers were sent"),
        "{}",
        message.trim()
    );
    assert!(
        fixture.lines.lock().unwrap().iter().any(|(line, _)| line.contains("a read or write was rejected"))
    );
    let stored_response = fetch(&state, &fixture, "web-stream", "/kept").await;
    assert_eq!(String::from_utf8(stored_response.body).unwrap(), "early=kept\n");

    let state = TestState::default();
    let late_response = fetch(&state, &fixture, "web-new", "/late").await;
    assert_eq!(late_response.result, Ok(()));
    let message = String::from_utf8(late_response.body).unwrap();
    assert!(message.starts_with("late\n") && message.contains("response headers were sent"), "{message}");
    assert!(state.is_empty());
}

#[tokio::test]
async fn streamed_call_stores_body_length() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-stream").await;
    let response =
        run(&state, &mut instance, "/count", large_body(Arc::default()), far_deadline(), |_| true).await;
    assert_eq!(response.result, Ok(()));
    let count = (LARGE_PARTS * PART_BYTES as u64).to_string();
    assert_eq!(String::from_utf8(response.body).unwrap(), count);
    let stored_response = fetch(&state, &fixture, "web-stream", "/kept").await;
    assert_eq!(String::from_utf8(stored_response.body).unwrap(), format!("count={count}\n"));
}

#[tokio::test]
async fn disconnected_or_idle_caller_stops_guest() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-stream").await;
    let response =
        run(&state, &mut instance, "/bytes?4000000000", empty_body(), far_deadline(), |bytes_read| {
            bytes_read < 1_000_000
        })
        .await;
    assert_eq!((response.result, response.complete), (Err(ResponseStreamError::CallerDisconnected), false));

    let mut instance = fixture.instance("web-stream").await;
    let (parts, _receiver) = mpsc::channel(1);
    let (head, _head_receiver) = oneshot::channel();
    let idle_max = Duration::from_millis(50);
    let streams = BodyStreams { body: empty_body(), parts, idle_max };
    let request = http_request("GET", "/bytes?4000000000", "");
    let response = instance.stream(request, streams, far_deadline(), state.view(), head).await;
    assert_eq!(response, Err(ResponseStreamError::CallerIdle(idle_max)));
}

#[tokio::test]
async fn faulty_component_ends_stream() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let trap_response = fetch(&state, &fixture, "web-faulty", "/trap").await;
    assert!(
        matches!(trap_response.result, Err(ResponseStreamError::Call(CallError::Trap(_)))),
        "{:?}",
        trap_response.result
    );
    assert!(!trap_response.complete);
    let open = fetch(&state, &fixture, "web-faulty", "/open").await;
    assert_eq!((open.head.result.unwrap().status, open.complete, &open.body[..]), (200, true, &b"begun"[..]));
    for (path, message) in [("/silent", "no response"), ("/error", "on purpose")] {
        let response = fetch(&state, &fixture, "web-faulty", path).await;
        let Err(CallError::NoResponse(actual)) = response.head.result else { panic!("{path}") };
        assert!(actual.contains(message), "{actual}");
    }
}

#[tokio::test]
async fn deadline_applies_only_to_head() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let deadline = Instant::now() + Duration::from_millis(200);
    let mut instance = fixture.instance("web-faulty").await;
    let wait_response = run(&state, &mut instance, "/wait", empty_body(), deadline, |_| true).await;
    assert_eq!(wait_response.head.result, Err(CallError::Timeout(TimeoutKind::Deadline)));

    let mut instance = fixture.instance("web-stream").await;
    let deadline = Instant::now() + Duration::from_secs(2);
    let (parts, mut part_receiver) = mpsc::channel(1);
    let (head, head_receiver) = oneshot::channel();
    let streams = BodyStreams { body: empty_body(), parts, idle_max: IDLE_TIMEOUT };
    let stream_task =
        instance.stream(http_request("GET", "/bytes?1000000000", ""), streams, deadline, state.view(), head);
    let read_task = async {
        assert_eq!(head_receiver.await.unwrap().result.unwrap().status, 200);
        // Let the deadline pass while the guest is blocked by backpressure.
        tokio::time::sleep_until(deadline.into()).await;
        for _ in 0..100 {
            assert!(matches!(part_receiver.recv().await, Some(BodyPart::Data(_))));
        }
        drop(part_receiver);
    };
    let (result, ()) = tokio::join!(stream_task, read_task);
    assert_eq!(result, Err(ResponseStreamError::CallerDisconnected));
}

#[tokio::test]
async fn only_bodiless_response_may_omit_its_declared_body() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    for (path, is_complete) in [("/unsent?304", true), ("/unsent?200", false)] {
        let mut instance = fixture.instance("web-stream").await;
        let response = run(&state, &mut instance, path, empty_body(), far_deadline(), |_| true).await;
        assert_eq!((response.result.is_ok(), response.complete), (is_complete, is_complete), "{path}");
    }
}
