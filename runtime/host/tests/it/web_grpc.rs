//! `web-grpc`: gRPC status in trailers.

use bytes::Bytes;
use futures::stream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use shardloom_host::{BodyError, Reply, Request};

use crate::fixture::{Fixture, far_deadline};
use crate::state::TestState;
use crate::web::{http_request, try_send};
use crate::web_stream::run;

/// Encodes amounts as gRPC messages: a length prefix, then the number in field 1.
fn amounts(values: &[u8]) -> Vec<u8> {
    values.iter().flat_map(|value| [0, 0, 0, 0, 2, 8, value * 2]).collect()
}

fn call(method: &str, body: Vec<u8>) -> Request {
    let headers = [("content-type", "application/grpc"), ("te", "trailers")];
    let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    Request { headers, body, ..http_request("POST", &format!("/tally.Tally/{method}"), "") }
}

fn status(fields: &[(String, String)]) -> Option<&str> {
    fields.iter().find(|(name, _)| name == "grpc-status").map(|(_, value)| &value[..])
}

#[tokio::test]
async fn grpc_error_status_discards_writes() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-grpc").await;
    for total in [5, 10] {
        let reply = try_send(&state, &mut instance, call("Add", amounts(&[5]))).await.unwrap();
        assert_eq!((reply.status, status(&reply.trailers)), (200, Some("0")), "{reply:?}");
        assert_eq!(reply.body, amounts(&[total]));
    }
    // The guest writes -1 before rejecting it. There is no body, so the status is in the headers.
    let error_reply = try_send(&state, &mut instance, call("Add", vec![0, 0, 0, 0, 2, 8, 1])).await.unwrap();
    assert_eq!((error_reply.status, status(&error_reply.headers)), (200, Some("9")), "{error_reply:?}");
    let Reply { body, .. } = try_send(&state, &mut instance, call("AddAll", amounts(&[1, 2]))).await.unwrap();
    assert_eq!(body, amounts(&[13]));
}

#[tokio::test]
async fn streamed_response_has_trailers() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("web-grpc").await;
    let parts = [1, 2, 3].map(|value| Ok::<_, BodyError>(Frame::data(Bytes::from(amounts(&[value])))));
    let body = StreamBody::new(stream::iter(parts)).boxed_unsync();
    let response = run(&state, &mut instance, "/tally.Tally/Sums", body, far_deadline(), |_| true).await;
    assert_eq!((response.result, response.body), (Ok(()), amounts(&[1, 3, 6])));
    assert_eq!(status(&response.trailers), Some("0"), "{:?}", response.trailers);
    assert_eq!(response.head.result.unwrap().status, 200);
}
