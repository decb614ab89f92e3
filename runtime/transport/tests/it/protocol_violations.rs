//! Tests with peers that violate the protocol.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{Connection, ConnectionError, Endpoint};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::{Delivery, NodeKey, TrafficClass, TransportError};

use crate::fixtures::{TEST_TIMEOUT, TestCluster, TestNode, loopback_address, test_deadline};

/// Connects with a raw QUIC client that bypasses the transport's checks. It presents a certificate if `node`
/// is set.
async fn connect_raw(cluster: &TestCluster, node: Option<u64>, to: &TestNode) -> (Endpoint, Connection) {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(cluster.ca.certificate_pem().as_bytes()).unwrap()).unwrap();
    let provider = crate::tls::provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let mut config = match node {
        Some(node) => {
            let identity = cluster.identity(node, &NodeKey::create().unwrap());
            let pem = identity.certificates().certificate_pem.clone();
            let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            let key = PrivateKeyDer::from_pem_slice(identity.key_pem().as_bytes()).unwrap();
            builder.with_client_auth_cert(vec![certificate], key).unwrap()
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"shardloom/1.2".to_vec()];
    let endpoint = Endpoint::client(loopback_address()).unwrap();
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config).unwrap()));
    let name = format!("{}.{}.shardloom", to.id, cluster.ca.cluster());
    let connection = endpoint.connect_with(config, to.address(), &name).unwrap().await.unwrap();
    (endpoint, connection)
}

/// Sends `bytes` on a new stream, and returns the reason that the peer gives for closing the connection.
async fn close_reason_after(connection: &Connection, bytes: &[u8]) -> String {
    let (mut send, _receive) = connection.open_bi().await.unwrap();
    send.write_all(bytes).await.unwrap();
    match tokio::time::timeout(TEST_TIMEOUT, connection.closed())
        .await
        .expect("the connection is closed in time")
    {
        ConnectionError::ApplicationClosed(close) => String::from_utf8(close.reason.to_vec()).unwrap(),
        other => panic!("closed otherwise: {other}"),
    }
}

#[tokio::test]
async fn garbage_packets_are_ignored() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let socket = UdpSocket::bind(loopback_address()).unwrap();
    let mut noise = 0x2545_f491_4f6c_dd1du64;
    for round in 0..2000usize {
        let garbage: Vec<u8> = (0..round % 1400)
            .map(|_| {
                noise ^= noise << 13;
                noise ^= noise >> 7;
                noise ^= noise << 17;
                noise as u8
            })
            .collect();
        socket.send_to(&garbage, b.address()).unwrap();
        if round % 100 == 0 {
            assert_eq!(a.request(&b, TrafficClass::Control, b"still there?").await.unwrap(), "still there?");
        }
    }
}

#[tokio::test]
async fn violation_closes_only_that_connection() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let mut frame = b"SLPS\x01\x00\x00\x00".to_vec();
    frame.extend_from_slice(&u32::MAX.to_le_bytes());
    frame.extend_from_slice(&[0; 13]);
    let mut reply = b"SLPS\x01\x00\x00\x00".to_vec();
    reply.extend_from_slice(b"\0\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0\0");
    let cases: [(&[u8], &str); 5] = [
        (b"GET / HTTP/1.1\r\n", "invalid magic number"),
        (b"SLPS\x02\x00\x00\x00", "version 2"),
        (b"SLPS\x01\x63\x00\x00", "unknown stream class 99"),
        (&frame, "4294967295 bytes is too large"),
        (&reply, "unexpected frame kind"),
    ];
    for (bytes, expected) in cases {
        let (_endpoint, connection) = connect_raw(&cluster, Some(9), &b).await;
        let reason = close_reason_after(&connection, bytes).await;
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(a.request(&b, TrafficClass::Control, b"x").await.unwrap(), "x");
    }
}

#[tokio::test]
async fn duplicate_shared_stream_is_rejected() {
    let cluster = TestCluster::new(1);
    let b = cluster.start(2);
    let (_endpoint, connection) = connect_raw(&cluster, Some(9), &b).await;
    let (mut first, _receive) = connection.open_bi().await.unwrap();
    first.write_all(b"SLPS\x01\x00\x00\x00").await.unwrap();
    let reason = close_reason_after(&connection, b"SLPS\x01\x00\x00\x00").await;
    assert!(reason.contains("duplicate stream for control messages"), "{reason}");
}

#[tokio::test]
async fn unjoined_node_may_only_join() {
    let cluster = TestCluster::new(1);
    let a = cluster.start(1);
    for class in 0..4 {
        let (_endpoint, connection) = connect_raw(&cluster, None, &a).await;
        let mut bytes = *b"SLPS\x01\x00\x00\x00";
        bytes[5] = class;
        let reason = close_reason_after(&connection, &bytes).await;
        assert!(reason.contains("a node without a certificate may only join"), "{reason}");
    }
    assert!(a.echo.messages.lock().unwrap().is_empty());
}

#[tokio::test]
async fn unjoined_limit_does_not_affect_members() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let mut unjoined_connections = Vec::new();
    for _ in 0..32 {
        unjoined_connections.push(connect_raw(&cluster, None, &b).await);
    }
    // A connection takes its permit once the server sees it. The extra one is rejected.
    let (_endpoint, one_more) = connect_raw(&cluster, None, &b).await;
    let close_reason = tokio::time::timeout(TEST_TIMEOUT, one_more.closed()).await.unwrap();
    assert!(close_reason.to_string().contains("too many nodes are joining"), "{close_reason}");
    assert_eq!(a.request(&b, TrafficClass::Control, b"x").await.unwrap(), "x");
}

#[tokio::test]
async fn oversized_body_is_not_sent() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    let body = Bytes::from(vec![0; (9 << 20) + 1]);
    let deadline = std::time::Instant::now() + Duration::from_secs(5);
    let error =
        a.net.request(b.id, b.address(), TrafficClass::Requests, body.clone(), deadline).await.unwrap_err();
    assert!(matches!(error, TransportError::TooLarge { .. }), "{error}");
    assert_eq!(error.delivery(), Delivery::NotSent);
    let reply =
        a.net.request(b.id, b.address(), TrafficClass::Requests, body.slice(1..), deadline).await.unwrap();
    assert_eq!(reply.len(), 9 << 20);
}

#[tokio::test]
async fn handler_failure_affects_only_its_caller() {
    let cluster = TestCluster::new(1);
    let (a, b) = (cluster.start(1), cluster.start(2));
    for command in ["panic", "panic later", "too much"] {
        let (bad_result, good_result) = tokio::join!(
            a.request(&b, TrafficClass::Control, command.as_bytes()),
            a.request(&b, TrafficClass::Control, b"x")
        );
        assert!(matches!(bad_result, Err(TransportError::Failed)), "{command}: {bad_result:?}");
        assert_eq!(good_result.unwrap(), "x");
    }
}

#[tokio::test]
async fn peer_of_an_unsupported_release_is_named_with_the_upgrade_step() {
    let cluster = TestCluster::new(1);
    let identity = cluster.identity(2, &NodeKey::create().unwrap());
    let pem = identity.certificates().certificate_pem.clone();
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem().as_bytes()).unwrap();
    let provider = crate::tls::provider();
    let builder = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap();
    let mut config = builder.with_no_client_auth().with_single_cert(vec![certificate], key).unwrap();
    // The protocol versions of 0.1.0.
    config.alpn_protocols = vec![b"shardloom/1.1".to_vec(), b"shardloom/1".to_vec()];
    let config = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(config).unwrap()));
    let old_peer = Endpoint::server(config, loopback_address()).unwrap();

    let (node, address) = (cluster.start(1), old_peer.local_addr().unwrap());
    let request = node.net.request(NodeId(2), address, TrafficClass::Control, Bytes::new(), test_deadline());
    let (reply, handshake) = tokio::join!(request, async { old_peer.accept().await.unwrap().await });
    assert!(handshake.is_err());
    let error = reply.unwrap_err();
    assert!(error.is_unsupported_release(), "{error}");
    assert!(error.to_string().contains("upgrade all nodes to 0.2.0 first"), "{error}");
}
