//! Tests with peers that fail and recover.

use std::time::{Duration, Instant};

use shardloom_transport::{Delivery, PeerOptions, TrafficClass, TransportError};

use crate::fixtures::{TEST_TIMEOUT, TestCluster, TestNode, test_deadline, wait_for_count};

fn short_timeouts() -> PeerOptions {
    PeerOptions {
        idle_max: Duration::from_millis(1500),
        keep_alive: Duration::from_millis(300),
        connect_max: Duration::from_millis(500),
        ..PeerOptions::default()
    }
}

#[tokio::test]
async fn reconnects_after_peer_restart() {
    let cluster = TestCluster::new(1);
    let a = cluster.start(1);
    let mut b = cluster.start(2);
    a.request(&b, TrafficClass::Control, b"x").await.unwrap();
    for _ in 0..3 {
        let address = b.address();
        b.net.close().await;
        let TestNode { key, .. } = b;
        b = TestNode::start(&cluster, 2, key, address, PeerOptions::default());
        assert_eq!(a.request_with_retry(&b, TrafficClass::Control, b"again").await, "again");
    }
}

/// Simulates a killed process, whose socket closes without notifying its peers. The partition keeps the old
/// node from notifying them.
#[tokio::test]
async fn killed_peer_detected_before_idle_timeout() {
    let cluster = TestCluster::new(1);
    let a = cluster.start_with(1, PeerOptions { idle_max: TEST_TIMEOUT * 3, ..PeerOptions::default() });
    let b = cluster.start_with(2, PeerOptions { idle_max: TEST_TIMEOUT * 3, ..PeerOptions::default() });
    a.request(&b, TrafficClass::Control, b"x").await.unwrap();
    let address = b.address();
    b.net.partition_all();
    b.net.close().await;
    let b = TestNode::start(&cluster, 2, b.key, address, PeerOptions::default());
    assert_eq!(a.request_with_retry(&b, TrafficClass::Control, b"again").await, "again");
}

#[tokio::test]
async fn peer_death_gives_unknown_delivery() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let request = a.request(&b, TrafficClass::Requests, b"hold");
    let kill_peer = async {
        wait_for_count(&b.echo.holding, 1).await;
        b.net.close().await;
    };
    let (reply, ()) = tokio::join!(request, kill_peer);
    let error = reply.unwrap_err();
    assert!(matches!(error, TransportError::Lost { delivery: Delivery::Unknown, .. }), "{error}");
    assert!(error.to_string().contains("closing"), "{error}");
}

#[tokio::test]
async fn failed_dial_starts_backoff() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start_with(1, short_timeouts()), cluster.start(2));
    b.net.close().await;
    let error = a.request(&b, TrafficClass::Control, b"x").await.unwrap_err();
    assert!(matches!(error, TransportError::Connect { .. }), "{error}");
    assert!(error.to_string().contains("no response"), "{error}");
    let started = Instant::now();
    let error = a.request(&b, TrafficClass::Control, b"x").await.unwrap_err();
    assert!(matches!(error, TransportError::BackingOff { .. }), "{error}");
    assert!(started.elapsed() < Duration::from_millis(400));
    assert_eq!(error.delivery(), Delivery::NotSent);
}

#[tokio::test]
async fn partition_times_out_then_heals() {
    let cluster = TestCluster::new(1);
    let (a, b, c) =
        (cluster.start_with(1, short_timeouts()), cluster.start_with(2, short_timeouts()), cluster.start(3));
    a.request(&b, TrafficClass::Control, b"x").await.unwrap();
    a.net.partition(b.address());
    let error = a.request(&b, TrafficClass::Control, b"x").await.unwrap_err();
    assert!(matches!(error, TransportError::Lost { delivery: Delivery::Unknown, .. }), "{error}");
    // The partition applies in both directions, and to one peer only.
    let error = b
        .request_until(&a, TrafficClass::Control, b"x", Instant::now() + Duration::from_secs(1))
        .await
        .unwrap_err();
    assert_eq!(error.delivery(), Delivery::NotSent, "{error}");
    assert_eq!(a.request(&c, TrafficClass::Control, b"x").await.unwrap(), "x");
    a.net.heal(b.address());
    assert_eq!(a.request_with_retry(&b, TrafficClass::Control, b"healed").await, "healed");
    assert_eq!(b.request_with_retry(&a, TrafficClass::Control, b"healed").await, "healed");
}

#[tokio::test]
async fn cancelled_callers_do_not_abort_dial() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    for _ in 0..20 {
        let soonest = Instant::now() + Duration::from_micros(10);
        // It does not matter whether the request meets its deadline.
        let _ = a.request_until(&b, TrafficClass::Control, b"x", soonest).await;
    }
    assert_eq!(a.request_with_retry(&b, TrafficClass::Control, b"x").await, "x");
}

#[tokio::test]
async fn close_frees_port_and_rejects_requests() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    a.request(&b, TrafficClass::Control, b"x").await.unwrap();
    let address = a.address();
    a.net.close().await;
    let error = a
        .net
        .request(b.id, b.address(), TrafficClass::Control, "x".into(), test_deadline())
        .await
        .unwrap_err();
    assert!(matches!(error, TransportError::Closed), "{error}");
    std::net::UdpSocket::bind(address).expect("the port is free");
}

#[tokio::test]
async fn forgotten_peer_is_redialled() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    a.request(&b, TrafficClass::Control, b"x").await.unwrap();
    a.net.forget(b.id);
    assert_eq!(a.request(&b, TrafficClass::Control, b"y").await.unwrap(), "y");
}

#[tokio::test]
async fn follows_peer_to_new_address() {
    let cluster = TestCluster::new(1);
    let a = cluster.start(1);
    let old_node = cluster.start(2);
    a.request(&old_node, TrafficClass::Control, b"x").await.unwrap();
    let new_node = cluster.start(2);
    assert_eq!(a.request(&new_node, TrafficClass::Control, b"moved").await.unwrap(), "moved");
}

#[tokio::test]
async fn fifty_nodes_connect_fully() {
    let cluster = TestCluster::new(1);
    let nodes: Vec<TestNode> = (1..=50).map(|node| cluster.start(node)).collect();
    let nodes = &nodes;
    let requests = nodes.iter().map(|from| async move {
        for to in nodes.iter().filter(|to| to.id != from.id) {
            assert_eq!(from.request_with_retry(to, TrafficClass::Control, b"x").await, "x");
        }
    });
    futures::future::join_all(requests).await;
}
