//! Test fixtures: a cluster CA, and nodes that echo requests.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use shardloom_sharding::ids::{ClusterId, NodeId};
use shardloom_transport::{
    ClusterCa, IncomingMessage, NodeIdentity, NodeKey, PeerHandler, PeerNet, PeerOptions, TrafficClass,
    TransportError,
};
use tokio::sync::watch;

/// Long enough for a busy machine. Only a failing test waits this long.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn test_deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

/// Returns a loopback address that binds to any free port.
pub(crate) fn loopback_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
}

pub(crate) struct TestCluster {
    pub(crate) ca: ClusterCa,
}

impl TestCluster {
    pub(crate) fn new(id: u64) -> TestCluster {
        TestCluster { ca: ClusterCa::create(ClusterId(id)).unwrap() }
    }

    pub(crate) fn identity(&self, node: u64, key: &NodeKey) -> NodeIdentity {
        let certificates = self.ca.sign(NodeId(node), &key.signing_request().unwrap()).unwrap();
        NodeIdentity::new(key, certificates).unwrap()
    }

    pub(crate) fn start(&self, node: u64) -> TestNode {
        self.start_with(node, PeerOptions::default())
    }

    pub(crate) fn start_with(&self, node: u64, options: PeerOptions) -> TestNode {
        TestNode::start(self, node, NodeKey::create().unwrap(), loopback_address(), options)
    }
}

/// A node that echoes requests.
pub(crate) struct TestNode {
    pub(crate) id: NodeId,
    pub(crate) key: NodeKey,
    pub(crate) net: PeerNet,
    pub(crate) echo: Arc<EchoHandler>,
}

impl TestNode {
    pub(crate) fn start(
        cluster: &TestCluster,
        id: u64,
        key: NodeKey,
        address: SocketAddr,
        options: PeerOptions,
    ) -> TestNode {
        let net = PeerNet::bind(address, &key, options).unwrap();
        net.set_identity(&cluster.identity(id, &key)).unwrap();
        let echo = Arc::new(EchoHandler::default());
        net.serve(Arc::clone(&echo) as Arc<dyn PeerHandler>).unwrap();
        TestNode { id: NodeId(id), key, net, echo }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.net.address()
    }

    pub(crate) async fn request(
        &self,
        to: &TestNode,
        class: TrafficClass,
        body: &[u8],
    ) -> Result<Bytes, TransportError> {
        self.request_until(to, class, body, test_deadline()).await
    }

    pub(crate) async fn request_until(
        &self,
        to: &TestNode,
        class: TrafficClass,
        body: &[u8],
        deadline: Instant,
    ) -> Result<Bytes, TransportError> {
        self.net.request(to.id, to.address(), class, Bytes::copy_from_slice(body), deadline).await
    }

    /// Retries a request until it succeeds.
    pub(crate) async fn request_with_retry(&self, to: &TestNode, class: TrafficClass, body: &[u8]) -> Bytes {
        let overall_deadline = test_deadline();
        loop {
            let deadline = overall_deadline.min(Instant::now() + Duration::from_millis(500));
            match self.request_until(to, class, body, deadline).await {
                Ok(reply) => return reply,
                Err(error) => assert!(Instant::now() < overall_deadline, "no answer in time: {error}"),
            }
            tokio::task::yield_now().await;
        }
    }
}

/// A handler that echoes the body, except for a few bodies that are commands.
pub(crate) struct EchoHandler {
    /// Requests with the body `hold` are answered once this is true.
    pub(crate) released: watch::Sender<bool>,
    /// The number of waiting `hold` requests.
    pub(crate) holding: watch::Sender<usize>,
    pub(crate) delivered: watch::Sender<usize>,
    pub(crate) messages: Mutex<Vec<IncomingMessage>>,
}

impl Default for EchoHandler {
    fn default() -> EchoHandler {
        EchoHandler {
            released: watch::Sender::new(false),
            holding: watch::Sender::new(0),
            delivered: watch::Sender::new(0),
            messages: Mutex::default(),
        }
    }
}

/// A guard that decrements the count of waiting requests, even if the handler's future is dropped.
struct HoldGuard(watch::Sender<usize>);

impl Drop for HoldGuard {
    fn drop(&mut self) {
        self.0.send_modify(|holding| *holding -= 1);
    }
}

impl PeerHandler for EchoHandler {
    fn handle(&self, incoming: IncomingMessage) -> BoxFuture<'static, Bytes> {
        match &*incoming.body {
            b"hold" => {
                let mut release_rx = self.released.subscribe();
                self.holding.send_modify(|holding| *holding += 1);
                let guard = HoldGuard(self.holding.clone());
                async move {
                    release_rx.wait_for(|release_rx| *release_rx).await.unwrap();
                    drop(guard);
                    Bytes::from_static(b"released")
                }
                .boxed()
            }
            b"panic" => panic!("asked to"),
            b"panic later" => async {
                tokio::task::yield_now().await;
                panic!("asked to, later")
            }
            .boxed(),
            b"later" => async move {
                tokio::task::yield_now().await;
                incoming.body
            }
            .boxed(),
            b"too much" => async move { Bytes::from(vec![0; 200 << 20]) }.boxed(),
            b"who am I" => async move { Bytes::from(format!("{:?}", incoming.from)) }.boxed(),
            _ => std::future::ready(incoming.body).boxed(),
        }
    }

    fn deliver(&self, incoming: IncomingMessage) -> BoxFuture<'static, ()> {
        self.messages.lock().unwrap().push(incoming);
        self.delivered.send_modify(|delivered| *delivered += 1);
        std::future::ready(()).boxed()
    }
}

/// Waits until a watched counter equals `expected`.
pub(crate) async fn wait_for_count(number: &watch::Sender<usize>, expected: usize) {
    let mut count_rx = number.subscribe();
    let is_reached =
        tokio::time::timeout(TEST_TIMEOUT, count_rx.wait_for(|number| *number == expected)).await.is_ok();
    assert!(is_reached, "still at {} after {TEST_TIMEOUT:?}, {expected} was awaited", *number.borrow());
}
