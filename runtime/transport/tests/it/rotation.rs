//! Tests of rotating a cluster's CA while its nodes communicate.

use bytes::Bytes;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{
    Credentials, Delivery, JoinToken, NodeIdentity, NodeKey, PeerNet, PeerOptions, TrafficClass,
    TransportError, pem_fingerprint,
};

use crate::fixtures::{TestCluster, TestNode, loopback_address, test_deadline, wait_for_count};

/// The number of one-way messages sent while connections are replaced.
const MESSAGES: usize = 3_000;

/// A node's identities under the old and the new CA.
struct IdentityPair {
    old: NodeIdentity,
    new: NodeIdentity,
}

impl IdentityPair {
    fn new(node: &TestNode, old: &TestCluster, new: &TestCluster) -> IdentityPair {
        let key = NodeKey::create().unwrap();
        IdentityPair { old: old.identity(node.id.0, &node.key), new: new.identity(node.id.0, &key) }
    }

    /// Presents the old certificate and trusts both CAs.
    fn introduced(&self) -> Credentials {
        Credentials::new(self.old.clone()).with_trusted_ca(&self.new.certificates().ca_pem).unwrap()
    }

    /// Presents the new certificate and trusts both CAs.
    fn switched(&self) -> Credentials {
        Credentials::new(self.new.clone()).with_trusted_ca(&self.old.certificates().ca_pem).unwrap()
    }

    /// Presents the new certificate and trusts only the new CA.
    fn retired(&self) -> Credentials {
        Credentials::new(self.new.clone())
    }
}

fn two_authorities() -> (TestCluster, TestCluster) {
    (TestCluster::new(1), TestCluster::new(1))
}

#[tokio::test]
async fn live_rotation_loses_no_messages() {
    let (old, new) = two_authorities();
    let (a, b) = (old.start(1), old.start(2));
    let (ids_a, ids_b) = (IdentityPair::new(&a, &old, &new), IdentityPair::new(&b, &old, &new));
    for (from, to) in [(&a, &b), (&b, &a)] {
        from.request(to, TrafficClass::Requests, b"x").await.unwrap();
    }
    // Signing the same key again produces a different certificate.
    assert_eq!(a.net.certificate_fingerprint(b.id), b.net.certificate_fingerprint(b.id));

    let send_messages = async {
        for n in 0..MESSAGES {
            let body = Bytes::from(n.to_le_bytes().to_vec());
            a.net.send(b.id, b.address(), TrafficClass::Appends, body, test_deadline()).await.unwrap();
            tokio::task::yield_now().await;
        }
    };
    let held_request = a.request(&b, TrafficClass::Requests, b"hold");
    let rotate = async {
        wait_for_count(&b.echo.holding, 1).await;
        a.net.set_credentials(&ids_a.introduced()).unwrap();
        b.net.set_credentials(&ids_b.introduced()).unwrap();
        b.net.set_credentials(&ids_b.switched()).unwrap();
        a.net.set_credentials(&ids_a.switched()).unwrap();
        // The held request keeps its connection, and later requests use the new one.
        let renew_links = async { tokio::try_join!(a.net.renew_links(), b.net.renew_links()).unwrap() };
        let later = async {
            while a.net.certificate_fingerprint(b.id) != Some(ids_b.new.fingerprint()) {
                a.request(&b, TrafficClass::Requests, b"y").await.unwrap();
            }
            b.echo.released.send_replace(true);
        };
        tokio::join!(renew_links, later);
        a.net.set_credentials(&ids_a.retired()).unwrap();
        b.net.set_credentials(&ids_b.retired()).unwrap();
        tokio::try_join!(a.net.renew_links(), b.net.renew_links()).unwrap();
    };
    let (held_request, (), ()) = tokio::join!(held_request, send_messages, rotate);
    assert_eq!(held_request.unwrap(), "released");
    wait_for_count(&b.echo.delivered, MESSAGES).await;
    for (from, to) in [(&a, &b), (&b, &a)] {
        let name = format!("Some({})", from.id);
        assert_eq!(from.request(to, TrafficClass::Requests, b"who am I").await.unwrap(), name);
    }
    assert_eq!(a.net.certificate_fingerprint(b.id), Some(ids_b.new.fingerprint()));
    assert_eq!(a.net.certificate_fingerprint(a.id), Some(ids_a.new.fingerprint()));
}

#[tokio::test]
async fn old_certificate_works_until_ca_retired() {
    let (old, new) = two_authorities();
    let (a, c) = (old.start(1), old.start(3));
    let (ids_a, ids_c) = (IdentityPair::new(&a, &old, &new), IdentityPair::new(&c, &old, &new));
    c.net.set_credentials(&ids_c.introduced()).unwrap();
    a.net.set_credentials(&ids_a.switched()).unwrap();
    a.net.renew_links().await.unwrap();
    // Check both directions, so that each certificate is used by a client and by a server.
    c.request(&a, TrafficClass::Control, b"x").await.unwrap();
    a.request(&c, TrafficClass::Control, b"x").await.unwrap();

    a.net.set_credentials(&ids_a.retired()).unwrap();
    // c's existing connection is closed, and it cannot open another.
    let error = loop {
        if let Err(error) = c.request(&a, TrafficClass::Control, b"x").await
            && matches!(error, TransportError::Connect { .. })
        {
            break error;
        }
        tokio::task::yield_now().await;
    };
    assert!(error.to_string().contains("signed by another cluster's CA"), "{error}");
    assert_eq!(error.delivery(), Delivery::NotSent);
    // a also closes its own connection, on which c presented the old certificate.
    a.net.renew_links().await.unwrap();
    let error = a.request(&c, TrafficClass::Control, b"x").await.unwrap_err();
    assert_eq!(error.delivery(), Delivery::NotSent);

    c.net.set_credentials(&ids_c.retired()).unwrap();
    assert_eq!(c.request_with_retry(&a, TrafficClass::Control, b"x").await, "x");
    assert_eq!(a.request_with_retry(&c, TrafficClass::Control, b"x").await, "x");
}

#[tokio::test]
async fn rotation_cannot_change_node_id() {
    let (old, new) = two_authorities();
    let (a, other_cluster) = (old.start(1), TestCluster::new(9));
    let key = NodeKey::create().unwrap();
    let error = a.net.set_identity(&new.identity(2, &key)).unwrap_err();
    assert!(error.to_string().contains("another identity"), "{error}");
    let credentials = Credentials::new(old.identity(1, &a.key));
    assert!(credentials.with_trusted_ca(other_cluster.ca.certificate_pem()).is_err(), "another cluster's CA");
    a.net.set_identity(&new.identity(1, &key)).unwrap();
}

#[tokio::test]
async fn stale_token_error_suggests_new_token() {
    let (old, new) = two_authorities();
    let a = new.start(1);
    let net = PeerNet::bind(loopback_address(), &NodeKey::create().unwrap(), PeerOptions::default()).unwrap();
    let token = JoinToken::create(&old.ca).unwrap();
    let error = net.join(a.address(), &token, "secret".into(), test_deadline()).await.unwrap_err();
    assert!(error.to_string().contains("create a new token"), "{error}");
    let pin = pem_fingerprint(new.ca.certificate_pem()).unwrap();
    let token = JoinToken::for_authority(new.ca.cluster(), pin).unwrap();
    let (node, _) = net.join(a.address(), &token, "secret".into(), test_deadline()).await.unwrap();
    assert_eq!(node, NodeId(1));
}
