//! The routes and headers with which tests steer the gateway.
//!
//! | Request | Effect |
//! |---|---|
//! | `x-inner-NAME` | Becomes the header `NAME` of the call |
//! | `x-then` | After the call: `trap`, `hang`, `repeat` it a second later, repeat it `later` in the background, `fan-out` to 200 more, or start another and `cancel` it |
//! | `/stream` | Streams `x-parts` parts of `x-bytes` bytes, each followed by `x-pause-ms`. If a write fails, it adds to the room `disconnected` |
//! | Any other path | Describes the request. `x-status`, `x-name` and `x-value` set the response's status and one header |
//! | A streamed body | Is echoed, with `x-export: wasi` |
//!
//! `x-served` is the number of responses of the last three kinds that the instance has started.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;

use wasip3::clocks::monotonic_clock::wait_for;
use wasip3::http::types::{self as wasi_http, Fields};
use wasip3::wit_bindgen::{StreamResult, StreamWriter, spawn_local};
use wasip3::{wit_future, wit_stream};

use crate::{BufferedResponse, Request, Response, header, percent_decode, relay};

const MILLISECOND_NS: u64 = 1_000_000;
const SECOND_NS: u64 = 1_000 * MILLISECOND_NS;
/// More calls than an instance may have in flight.
const FAN_OUT_CALLS: usize = 200;
const READ_BYTES: usize = 64 << 10;

static SERVED: AtomicU32 = AtomicU32::new(0);

pub fn inner_headers(request: &Request) -> Vec<(String, String)> {
    let inner =
        |(name, value): &(String, String)| Some((name.strip_prefix("x-inner-")?.into(), value.clone()));
    request.headers.iter().filter_map(inner).collect()
}

pub async fn after_call(request: Request) {
    let repeat = async |request: Request| {
        wait_for(SECOND_NS).await;
        let _ = relay(&request).await;
    };
    match header(&request, "x-then") {
        Some("trap") => panic!("the client asked for a trap"),
        Some("hang") => wait_for(3600 * SECOND_NS).await,
        Some("repeat") => repeat(request).await,
        Some("later") => drop(spawn_local(async move { repeat(request).await })),
        Some("fan-out") => {
            let mut calls = Vec::from_iter((0..FAN_OUT_CALLS).map(|_| Box::pin(relay(&request))));
            poll_fn(|context| {
                calls.retain_mut(|call| call.as_mut().poll(context).is_pending());
                if calls.is_empty() { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        }
        Some("cancel") => {
            let mut call = Box::pin(relay(&request));
            let is_pending = poll_fn(|context| Poll::Ready(call.as_mut().poll(context).is_pending())).await;
            assert!(is_pending);
        }
        _ => {}
    }
}

pub fn respond(request: &Request) -> Response {
    let number = |name| header(request, name).map(|value| value.parse::<usize>().unwrap());
    let status = number("x-status").unwrap_or(200) as u16;
    if request.target == "/stream" {
        let [parts, bytes, pause_ms] =
            ["x-parts", "x-bytes", "x-pause-ms"].map(|name| number(name).unwrap_or(0));
        let (response, body) = streamed_response(Vec::new());
        response.set_status_code(status).unwrap();
        spawn_local(write_parts(body, parts, bytes, pause_ms as u64));
        return Response::Streamed(response);
    }
    let mut headers = vec![served_header()];
    let custom = header(request, "x-name").zip(header(request, "x-value"));
    headers.extend(custom.map(|(name, value)| (percent_decode(name), percent_decode(value))));
    let Request { method, origin, target, .. } = request;
    let mut text = format!("{method} {origin}{target} with {} bytes\n", request.body.len());
    text.extend(request.headers.iter().map(|(name, value)| format!("{name}: {value}\n")));
    Response::Buffered(BufferedResponse { status, headers, body: text.into_bytes() })
}

async fn write_parts(mut body: StreamWriter<u8>, parts: usize, bytes: usize, pause_ms: u64) {
    for _ in 0..parts {
        if !body.write_all(vec![b'x'; bytes]).await.is_empty() {
            let (method, target) = ("POST".into(), "/v1/call/live/disconnected?method=add".into());
            let request =
                Request { method, target, origin: String::new(), headers: Vec::new(), body: Vec::new() };
            relay(&request).await.unwrap();
            return;
        }
        if pause_ms > 0 {
            wait_for(pause_ms * MILLISECOND_NS).await;
        }
    }
}

pub fn echo(request: wasi_http::Request) -> wasi_http::Response {
    let host = request.get_headers().get("host").concat();
    let headers = vec![("x-export".into(), b"wasi".to_vec()), ("x-host".into(), host)];
    let (response, mut output) = streamed_response(headers);
    let (_, consumed) = wit_future::new(|| Ok(()));
    let (mut input, _) = wasi_http::Request::consume_body(request, consumed);
    spawn_local(async move {
        loop {
            let (result, part) = input.read(Vec::with_capacity(READ_BYTES)).await;
            let is_written = part.is_empty() || output.write_all(part).await.is_empty();
            if !is_written || !matches!(result, StreamResult::Complete(_)) {
                break;
            }
        }
    });
    response
}

fn streamed_response(mut headers: Vec<(String, Vec<u8>)>) -> (wasi_http::Response, StreamWriter<u8>) {
    let (name, value) = served_header();
    headers.push((name, value.into_bytes()));
    let (body, contents) = wit_stream::new();
    let (_, trailers) = wit_future::new(|| Ok(None));
    (wasi_http::Response::new(Fields::from_list(&headers).unwrap(), Some(contents), trailers).0, body)
}

fn served_header() -> (String, String) {
    ("x-served".into(), (SERVED.fetch_add(1, Ordering::Relaxed) + 1).to_string())
}
