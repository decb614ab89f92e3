//! `web-faulty`: misbehaviour of HTTP components, and the limits of their sandbox.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Empty, Full};
use shardloom_host::{
    CallError, Clock, GuestTrap, LimitHit, Limits, OutgoingBody, OutgoingError, OutgoingHttp,
    OutgoingResponse, OutgoingTimeouts, TimeoutKind,
};

use crate::fixture::{Fixture, relaxed_limits};
use crate::state::TestState;
use crate::web::{http_request, send, try_send};

#[tokio::test]
async fn missing_response_is_reported() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    let silent = try_send(&state, &mut instance, http_request("GET", "/silent", "")).await;
    assert_eq!(silent, Err(CallError::NoResponse("the component returned no response".into())));
    let result = try_send(&state, &mut instance, http_request("GET", "/error", "")).await;
    assert!(
        matches!(&result, Err(CallError::NoResponse(message)) if message.contains("on purpose")),
        "{result:?}"
    );
    assert!(!instance.is_dead());
}

#[tokio::test]
async fn open_body_ends_on_return() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    let reply = try_send(&state, &mut instance, http_request("GET", "/open", "")).await.unwrap();
    assert_eq!((reply.status, &reply.body[..]), (200, &b"begun"[..]));
    // The instance is discarded because it may have left other resources open.
    assert!(instance.is_dead());
}

#[tokio::test]
async fn head_response_keeps_content_length() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    let reply = try_send(&state, &mut instance, http_request("HEAD", "/length", "")).await.unwrap();
    assert_eq!((reply.status, reply.body.len()), (200, 0));
    assert_eq!(reply.headers, [("content-length".to_owned(), "5".to_owned())]);
    let truncated_result = try_send(&state, &mut instance, http_request("GET", "/length", "")).await;
    assert!(matches!(truncated_result, Err(CallError::NoResponse(_))), "{truncated_result:?}");
}

#[tokio::test]
async fn unread_bodies_cannot_exhaust_host_memory() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    let result = try_send(&state, &mut instance, http_request("GET", "/bodies", "")).await;
    assert!(matches!(result, Err(CallError::Trap(_) | CallError::Host(_))), "{result:?}");
    assert!(instance.is_dead());
}

#[tokio::test]
async fn infinite_response_hits_reply_limit() {
    let limits = Limits { reply_bytes: 100_000, ..relaxed_limits() };
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance_with_limits("web-faulty", limits).await;
    let result = try_send(&state, &mut instance, http_request("GET", "/large", "")).await;
    assert_eq!(result, Err(CallError::Limit(LimitHit::Reply(100_000))));
    assert!(instance.is_dead());
}

#[tokio::test]
async fn traps_and_timeouts_stop_component() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    let result = try_send(&state, &mut instance, http_request("GET", "/trap", "")).await;
    assert!(matches!(result, Err(CallError::Trap(_))), "{result:?}");
    assert!(instance.is_dead());

    let mut instance = fixture.instance("web-faulty").await;
    let result = try_send(&state, &mut instance, http_request("GET", "/exit", "")).await;
    let trap = GuestTrap { reason: "exited with status 1".into(), backtrace: String::new() };
    assert_eq!(result, Err(CallError::Trap(trap)));

    let limits = Limits { deadline_ms: 100, ..Limits::default() };
    let mut instance = fixture.instance_with_limits("web-faulty", limits).await;
    let result = try_send(&state, &mut instance, http_request("GET", "/spin", "")).await;
    assert_eq!(result, Err(CallError::Timeout(TimeoutKind::RunTime(100))));

    let mut instance = fixture.instance("web-faulty").await;
    let deadline = Instant::now() + Duration::from_millis(50);
    let result = state.run(&mut instance, http_request("GET", "/wait", ""), deadline).await;
    assert_eq!(result, Err(CallError::Timeout(TimeoutKind::Deadline)));
    assert!(instance.is_dead());
}

#[tokio::test]
async fn component_is_isolated_from_machine() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    let mut request = http_request("PATCH", "/seen?a=b", "");
    request.headers = vec![("x-a".into(), "1".into()), ("x-a".into(), "grün".into())];
    let (_, seen_body) = send(&state, &mut instance, request).await;
    let head = "Method::Patch Some(Scheme::Http) Some(\"shop.example:7080\") Some(\"/seen?a=b\")\n";
    assert_eq!(seen_body, format!("{head}x-a: 1\nx-a: grün\n"));

    let (_, world_body) = send(&state, &mut instance, http_request("GET", "/world", "")).await;
    assert!(
        world_body.starts_with("environment [(\"colour\", \"blue\")] arguments [] directories 0 year 20"),
        "{world_body}"
    );
    assert!(world_body.ends_with("later true random true\n"), "{world_body}");

    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (_, connect_result) = send(&state, &mut instance, http_request("POST", "/socket", &address)).await;
    assert!(connect_result.starts_with("refused"), "{connect_result}");
}

#[tokio::test]
async fn stdout_and_stderr_are_logged() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    send(&state, &mut instance, http_request("POST", "/print", "one\ntwo\n")).await;
    let lines: Vec<String> = fixture.lines.lock().unwrap().iter().map(|(line, _)| line.clone()).collect();
    assert_eq!(lines, ["Info stdout one", "Info stdout two", "Info stderr stderr"]);
}

#[tokio::test]
async fn only_reused_instance_keeps_memory() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    for count in ["1", "2"] {
        assert_eq!(send(&state, &mut instance, http_request("GET", "/count", "")).await, (200, count.into()));
    }
    let mut fresh_instance = fixture.instance("web-faulty").await;
    assert_eq!(send(&state, &mut fresh_instance, http_request("GET", "/count", "")).await, (200, "1".into()));
}

/// A fake sender that responds based on the path, and records each request's URI.
#[derive(Default)]
struct MockHttp(Mutex<Vec<String>>);

impl OutgoingHttp for MockHttp {
    fn send(
        &self,
        request: http::Request<OutgoingBody>,
        _: OutgoingTimeouts,
    ) -> BoxFuture<'static, Result<OutgoingResponse, OutgoingError>> {
        let uri = request.uri().to_string();
        self.0.lock().unwrap().push(uri.clone());
        let full_body = |text: &'static str| Full::from(text).map_err(|never| match never {}).boxed_unsync();
        let response = match request.uri().path() {
            "/moved" => Ok(http::Response::builder()
                .status(302)
                .header("location", "https://b.example/there")
                .body(Empty::new().map_err(|never| match never {}).boxed_unsync())
                .unwrap()),
            "/there" => Ok(http::Response::new(full_body("hello"))),
            _ => Err(OutgoingError::NotGranted(uri)),
        };
        async move { Ok((response?, async {}.boxed())) }.boxed()
    }
}

#[tokio::test]
async fn outgoing_requests_require_sender() {
    let state = TestState::default();
    let mut fixture = Fixture::new();
    let mut denied_instance = fixture.instance("web-faulty").await;
    let (_, body) =
        send(&state, &mut denied_instance, http_request("POST", "/fetch", "http://a.example/there")).await;
    assert_eq!(body, "error: ErrorCode::HttpRequestDenied");

    let mock = Arc::new(MockHttp::default());
    fixture.outgoing = Some(Arc::clone(&mock) as Arc<dyn OutgoingHttp>);
    let mut granted_instance = fixture.instance("web-faulty").await;
    for (url, expected) in [
        ("http://a.example/there", "200: hello"),
        ("http://a.example:81/moved", "redirected: 200: hello"),
        ("http://a.example/else", "error: ErrorCode::HttpRequestDenied"),
        ("ftp://a.example/", "error: ErrorCode::HttpRequestUriInvalid"),
    ] {
        let (_, body) = send(&state, &mut granted_instance, http_request("POST", "/fetch", url)).await;
        assert_eq!(body, expected, "{url}");
    }
    // The guest follows redirects itself, so the second request is checked like any other.
    let sent_requests = mock.0.lock().unwrap().clone();
    let expected = [
        "http://a.example/there",
        "http://a.example:81/moved",
        "https://b.example/there",
        "http://a.example/else",
    ];
    assert_eq!(sent_requests, expected);
}

#[tokio::test]
async fn wasi_wall_clock_matches_timer_clock() {
    let clock = Clock::new(|| Duration::from_secs(200 * 365 * 24 * 3600));
    let (fixture, state) = (Fixture { clock, ..Fixture::new() }, TestState::default());
    let mut instance = fixture.instance("web-faulty").await;
    let (_, world_body) = send(&state, &mut instance, http_request("GET", "/world", "")).await;
    assert!(world_body.contains("year 2170 "), "{world_body}");
}
