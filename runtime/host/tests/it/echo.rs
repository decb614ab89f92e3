//! `echo`, written in C: returns the body and headers unchanged.

use shardloom_host::Request;

use crate::fixture::{Fixture, far_deadline, request};
use crate::state::TestState;

#[tokio::test]
async fn echoes_body_and_headers() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("echo").await;
    let headers = vec![("x-a".to_owned(), "1".to_owned()), ("x-b".to_owned(), "é".to_owned())];
    for body in [Vec::new(), (0..=255).collect(), vec![7; 1 << 20]] {
        let request = Request { headers: headers.clone(), body: body.clone(), ..request("k", "any", "") };
        let reply = TestState::default().run(&mut instance, request, far_deadline()).await.unwrap();
        assert!(reply.body == body && reply.headers == headers);
    }
}

#[tokio::test]
async fn repeated_calls_do_not_leak_memory() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("echo").await;
    let big = Request { body: vec![7; 100_000], ..request("k", "", "") };
    TestState::default().run(&mut instance, big.clone(), far_deadline()).await.unwrap();
    let before = instance.memory_bytes();
    for _ in 0..1_000 {
        TestState::default().run(&mut instance, big.clone(), far_deadline()).await.unwrap();
    }
    assert_eq!(instance.memory_bytes(), before);
}
