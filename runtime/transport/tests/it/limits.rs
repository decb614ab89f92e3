//! Tests of deadlines, in-flight limits, and isolation between traffic classes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_transport::{Delivery, PeerOptions, TrafficClass, TransportError};
use tokio::task::JoinSet;

use crate::fixtures::{TestCluster, TestNode, test_deadline, wait_for_count};

fn few_in_flight() -> PeerOptions {
    let mut options = PeerOptions::default();
    options.limits_mut(TrafficClass::Requests).in_flight_max = 4;
    options.in_flight_wait_max = Duration::from_millis(20);
    options
}

fn send_blocked_requests(
    from: &TestNode,
    to: &TestNode,
    class: TrafficClass,
    count: usize,
) -> JoinSet<Result<Bytes, TransportError>> {
    let mut requests = JoinSet::new();
    for _ in 0..count {
        let (net, id, address) = (from.net.clone(), to.id, to.address());
        requests.spawn(async move { net.request(id, address, class, "hold".into(), test_deadline()).await });
    }
    requests
}

#[tokio::test]
async fn deadline_expires_at_both_ends() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    a.request(&b, TrafficClass::Requests, b"warm").await.unwrap();
    let started = Instant::now();
    let error = a
        .request_until(&b, TrafficClass::Requests, b"hold", started + Duration::from_millis(100))
        .await
        .unwrap_err();
    assert!(matches!(error, TransportError::Deadline { delivery: Delivery::Unknown }), "{error}");
    assert!(started.elapsed() >= Duration::from_millis(100));
    wait_for_count(&b.echo.holding, 0).await;
    assert_eq!(a.request(&b, TrafficClass::Requests, b"next").await.unwrap(), "next");
}

#[tokio::test]
async fn expired_deadline_sends_nothing() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let error = a.request_until(&b, TrafficClass::Requests, b"x", Instant::now()).await.unwrap_err();
    assert_eq!(error.delivery(), Delivery::NotSent, "{error}");
}

#[tokio::test]
async fn in_flight_limit_rejects_then_recovers() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start_with(1, few_in_flight()), cluster.start(2));
    let mut blocked_requests = send_blocked_requests(&a, &b, TrafficClass::Requests, 4);
    wait_for_count(&b.echo.holding, 4).await;
    let error = a.request(&b, TrafficClass::Requests, b"x").await.unwrap_err();
    assert!(matches!(error, TransportError::Overloaded { at_peer: false, .. }), "{error}");
    assert_eq!(error.delivery(), Delivery::NotSent);
    assert_eq!(a.request(&b, TrafficClass::Control, b"urgent").await.unwrap(), "urgent");
    b.echo.released.send_replace(true);
    while let Some(reply) = blocked_requests.join_next().await {
        assert_eq!(reply.unwrap().unwrap(), "released");
    }
    assert_eq!(a.request(&b, TrafficClass::Requests, b"x").await.unwrap(), "x");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn callers_within_limit_are_never_rejected() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start_with(1, few_in_flight()), cluster.start_with(2, few_in_flight()));
    let mut callers = JoinSet::new();
    for _ in 0..4 {
        let (net, id, address) = (a.net.clone(), b.id, b.address());
        callers.spawn(async move {
            for _ in 0..2000 {
                net.request(id, address, TrafficClass::Requests, "later".into(), test_deadline()).await?;
            }
            Ok::<_, TransportError>(())
        });
    }
    while let Some(result) = callers.join_next().await {
        result.unwrap().unwrap();
    }
}

#[tokio::test]
async fn peer_reports_overload() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start_with(2, few_in_flight()));
    let _blocked = send_blocked_requests(&a, &b, TrafficClass::Requests, 4);
    wait_for_count(&b.echo.holding, 4).await;
    let large = vec![0; 100_000];
    for body in [&b"x"[..], &large] {
        let error = a.request(&b, TrafficClass::Requests, body).await.unwrap_err();
        assert!(matches!(error, TransportError::Overloaded { at_peer: true, .. }), "{error}");
        assert_eq!(error.delivery(), Delivery::NotSent);
    }
    assert_eq!(a.request(&b, TrafficClass::Control, b"urgent").await.unwrap(), "urgent");
}

#[tokio::test]
async fn cancelled_request_releases_permit() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start_with(1, few_in_flight()), cluster.start(2));
    let blocked_requests = send_blocked_requests(&a, &b, TrafficClass::Requests, 4);
    wait_for_count(&b.echo.holding, 4).await;
    drop(blocked_requests);
    b.echo.released.send_replace(true);
    a.request_with_retry(&b, TrafficClass::Requests, b"x").await;
}

#[tokio::test]
async fn bulk_does_not_starve_control() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let body: Bytes = (0..64u32 << 20).map(|n| (n % 251) as u8).collect();
    let mut bulk = JoinSet::new();
    let (net, id, address, request_body) = (a.net.clone(), b.id, b.address(), body.clone());
    bulk.spawn(
        async move { net.request(id, address, TrafficClass::Bulk, request_body, test_deadline()).await },
    );
    let mut control_replies = 0;
    let reply = loop {
        tokio::select! {
            biased;
            reply = bulk.join_next() => break reply.unwrap().unwrap().unwrap(),
            urgent = a.request(&b, TrafficClass::Control, b"urgent") => {
                assert_eq!(urgent.unwrap(), "urgent");
                control_replies += 1;
            }
        }
    };
    assert!(reply == body, "64 MB came back changed");
    assert!(control_replies > 0, "control waited for the bulk");
}
