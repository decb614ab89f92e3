//! Tests of peer authentication.

use shardloom_transport::{Delivery, NodeKey, PeerNet, PeerOptions, TrafficClass, TransportError};

use crate::fixtures::{TestCluster, loopback_address, test_deadline};

#[tokio::test]
async fn peers_identify_by_certificate() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    assert_eq!(a.request(&b, TrafficClass::Control, b"who am I").await.unwrap(), "Some(0000000000000001)");
    assert_eq!(b.request(&a, TrafficClass::Requests, b"who am I").await.unwrap(), "Some(0000000000000002)");
}

#[tokio::test]
async fn node_can_reach_itself() {
    let a = TestCluster::new(1).start(1);
    assert_eq!(a.request(&a, TrafficClass::Control, b"who am I").await.unwrap(), "Some(0000000000000001)");
}

#[tokio::test]
async fn foreign_cluster_rejected_in_both_directions() {
    // The cluster IDs are equal. Only the CAs differ.
    let (ours, theirs) = (TestCluster::new(1), TestCluster::new(1));
    let (a, foreign) = (ours.start(1), theirs.start(2));
    for (from, to) in [(&a, &foreign), (&foreign, &a)] {
        let error = from.request(to, TrafficClass::Control, b"x").await.unwrap_err();
        assert!(error.to_string().contains("another cluster's CA"), "{error}");
        assert_eq!(error.delivery(), Delivery::NotSent);
    }
    let b = ours.start(3);
    assert_eq!(a.request(&b, TrafficClass::Control, b"x").await.unwrap(), "x");
}

#[tokio::test]
async fn wrong_node_at_address_is_rejected() {
    let cluster = TestCluster::new(1);
    let (a, b, mut c) = (cluster.start(1), cluster.start(2), cluster.start(3));
    c.id = b.id;
    let error = a.request(&c, TrafficClass::Control, b"x").await.unwrap_err();
    assert!(
        error.to_string().contains("a different node is listening at this address: 0000000000000003"),
        "{error}"
    );
    assert_eq!(error.delivery(), Delivery::NotSent);
    assert_eq!(a.request(&b, TrafficClass::Control, b"x").await.unwrap(), "x");
}

#[tokio::test]
async fn request_and_serve_require_identity() {
    let cluster = TestCluster::new(1);
    let a = cluster.start(1);
    let unjoined_net =
        PeerNet::bind(loopback_address(), &NodeKey::create().unwrap(), PeerOptions::default()).unwrap();
    let error = unjoined_net
        .request(a.id, a.address(), TrafficClass::Control, "x".into(), test_deadline())
        .await
        .unwrap_err();
    assert!(matches!(error, TransportError::NoIdentity), "{error}");
    assert!(matches!(unjoined_net.serve(a.echo.clone()), Err(TransportError::NoIdentity)));
}
