//! Tests with nodes that have a token but no certificate yet.

use bytes::Bytes;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{
    JoinToken, NodeCertificates, NodeIdentity, NodeKey, PeerNet, PeerOptions, SigningRequest, TrafficClass,
    TransportError,
};

use crate::fixtures::{TestCluster, loopback_address, test_deadline};

fn unjoined_node() -> (NodeKey, PeerNet) {
    let key = NodeKey::create().unwrap();
    let net = PeerNet::bind(loopback_address(), &key, PeerOptions::default()).unwrap();
    (key, net)
}

#[tokio::test]
async fn node_joins_then_uses_certificate() {
    let cluster = TestCluster::new(1);
    let (a, (key, net)) = (cluster.start(1), unjoined_node());
    let token: JoinToken = JoinToken::create(&cluster.ca).unwrap().to_string().parse().unwrap();

    // The echo returns the request as the leader would receive it.
    let request = Bytes::from(key.signing_request().unwrap().der);
    let (node, reply) = net.join(a.address(), &token, request, test_deadline()).await.unwrap();
    assert_eq!(node, a.id);
    let certificates: NodeCertificates =
        cluster.ca.sign(NodeId(2), &SigningRequest { der: reply.to_vec() }).unwrap();
    net.set_identity(&NodeIdentity::new(&key, certificates).unwrap()).unwrap();

    let reply = net
        .request(a.id, a.address(), TrafficClass::Control, "who am I".into(), test_deadline())
        .await
        .unwrap();
    assert_eq!(reply, "Some(0000000000000002)");
}

#[tokio::test]
async fn joining_node_is_anonymous() {
    let cluster = TestCluster::new(1);
    let (a, (_, net)) = (cluster.start(1), unjoined_node());
    let token = JoinToken::create(&cluster.ca).unwrap();
    let (_, reply) = net.join(a.address(), &token, "who am I".into(), test_deadline()).await.unwrap();
    assert_eq!(reply, "None");
}

#[tokio::test]
async fn foreign_token_is_not_revealed() {
    let (ours, theirs) = (TestCluster::new(1), TestCluster::new(1));
    let (a, (_, net)) = (ours.start(1), unjoined_node());
    let token = JoinToken::create(&theirs.ca).unwrap();
    let error = net.join(a.address(), &token, "secret".into(), test_deadline()).await.unwrap_err();
    assert!(error.to_string().contains("does not match the join token"), "{error}");
}

#[tokio::test]
async fn oversized_join_request_is_rejected() {
    let cluster = TestCluster::new(1);
    let (a, (_, net)) = (cluster.start(1), unjoined_node());
    let token = JoinToken::create(&cluster.ca).unwrap();
    let body = Bytes::from(vec![0; (64 << 10) + 1]);
    let error = net.join(a.address(), &token, body, test_deadline()).await.unwrap_err();
    assert!(matches!(error, TransportError::TooLarge { class: TrafficClass::Join, .. }), "{error}");
}
