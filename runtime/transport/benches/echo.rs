//! Measures the peer transport over loopback, with both ends in one process:
//! `cargo bench -p shardloom-transport`.
//!
//! Prints request throughput and latency by concurrency, one-way messages per second, bulk throughput, and
//! the cost of fifty fully connected nodes in one process.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use shardloom_sharding::ids::{ClusterId, NodeId};
use shardloom_transport::{
    ClusterCa, IncomingMessage, NodeIdentity, NodeKey, PeerHandler, PeerNet, PeerOptions, TrafficClass,
};
use tokio::sync::Notify;
use tokio::task::JoinSet;

const BODY_BYTES: usize = 100;
const ROUND: Duration = Duration::from_secs(3);

#[derive(Default)]
struct EchoHandler {
    delivered: AtomicUsize,
    progress: Notify,
}

impl PeerHandler for EchoHandler {
    fn handle(&self, incoming: IncomingMessage) -> BoxFuture<'static, Bytes> {
        if incoming.class == TrafficClass::Appends {
            // Reply on the second poll, like a handler that waits for another task.
            return async move {
                tokio::task::yield_now().await;
                incoming.body
            }
            .boxed();
        }
        std::future::ready(incoming.body).boxed()
    }

    fn deliver(&self, _incoming: IncomingMessage) -> BoxFuture<'static, ()> {
        self.delivered.fetch_add(1, Ordering::Relaxed);
        self.progress.notify_one();
        std::future::ready(()).boxed()
    }
}

struct NodePair {
    from: PeerNet,
    to: NodeId,
    address: SocketAddr,
    echo: Arc<EchoHandler>,
    _to: PeerNet,
}

fn start(ca: &ClusterCa, node: u64) -> PeerNet {
    let key = NodeKey::create().expect("randomness");
    let certificates =
        ca.sign(NodeId(node), &key.signing_request().expect("a key signs")).expect("a good request");
    let net = PeerNet::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), &key, PeerOptions::default());
    let net = net.expect("a free port");
    net.set_identity(&NodeIdentity::new(&key, certificates).expect("its own")).expect("usable");
    net
}

fn pair(ca: &ClusterCa) -> NodePair {
    let (from, to, echo) = (start(ca, 1), start(ca, 2), Arc::new(EchoHandler::default()));
    to.serve(Arc::clone(&echo) as Arc<dyn PeerHandler>).expect("first time");
    NodePair { from, to: NodeId(2), address: to.address(), echo, _to: to }
}

/// Returns the resident memory of this process, in MiB.
fn resident_mib() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib: f64 = line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(f64::NAN);
    kib / 1024.0
}

async fn fifty_nodes(ca: &ClusterCa) {
    const NODES: u64 = 50;
    let initial_mib = resident_mib();
    let echo = Arc::new(EchoHandler::default());
    let nets: Vec<PeerNet> = (0..NODES).map(|node| start(ca, node)).collect();
    for net in &nets {
        net.serve(Arc::clone(&echo) as Arc<dyn PeerHandler>).expect("first time");
    }
    let after_bind = resident_mib();
    let started = Instant::now();
    for (hub, topology) in [(1, "one to all, all to one"), (NODES, "all to all")] {
        let mut callers = JoinSet::new();
        for from in 0..NODES {
            for to in 0..NODES {
                let (net, address) = (nets[from as usize].clone(), nets[to as usize].address());
                if from == to || (from >= hub && to >= hub) {
                    continue;
                }
                callers.spawn(async move {
                    let deadline = Instant::now() + Duration::from_secs(60);
                    let request = || {
                        net.request(
                            NodeId(to),
                            address,
                            TrafficClass::Control,
                            Bytes::from_static(b"x"),
                            deadline,
                        )
                    };
                    // With thousands of concurrent handshakes, some dials time out and must be retried.
                    while let Err(error) = request().await {
                        assert!(Instant::now() < deadline, "{error}");
                        tokio::task::yield_now().await;
                    }
                });
            }
        }
        callers.join_all().await;
        println!(
            "{NODES} nodes, connected {topology}: {:.1} MiB, {:.2} s since the first dial",
            resident_mib() - initial_mib,
            started.elapsed().as_secs_f64()
        );
    }
    println!("{NODES} nodes, not connected: {:.1} MiB", after_bind - initial_mib);
}

async fn requests(
    pair: &NodePair,
    class: TrafficClass,
    in_flight: usize,
    round: Duration,
) -> (usize, Vec<Duration>) {
    let round_end = Instant::now() + round;
    let body = Bytes::from(vec![7; BODY_BYTES]);
    let mut callers = JoinSet::new();
    for _ in 0..in_flight {
        let (net, to, address, body) = (pair.from.clone(), pair.to, pair.address, body.clone());
        callers.spawn(async move {
            let mut latencies = Vec::with_capacity(1 << 16);
            loop {
                let started = Instant::now();
                if started >= round_end {
                    return latencies;
                }
                let deadline = started + Duration::from_secs(5);
                let reply = net.request(to, address, class, body.clone(), deadline).await.expect("a reply");
                assert_eq!(reply.len(), BODY_BYTES);
                latencies.push(started.elapsed());
            }
        });
    }
    let mut latencies: Vec<Duration> = callers.join_all().await.concat();
    latencies.sort_unstable();
    (latencies.len(), latencies)
}

async fn run() {
    let ca = ClusterCa::create(ClusterId(1)).expect("randomness");
    fifty_nodes(&ca).await;
    let pair = pair(&ca);
    requests(&pair, TrafficClass::Requests, 64, Duration::from_secs(1)).await;
    println!("{BODY_BYTES}-byte requests and replies, one stream, both ends in this process");
    for (class, label) in
        [(TrafficClass::Requests, "answered at once"), (TrafficClass::Appends, "answered by a task")]
    {
        for in_flight in [1, 64, 256] {
            let (count, latencies) = requests(&pair, class, in_flight, ROUND).await;
            let percentile = |fraction: f64| latencies[((count - 1) as f64 * fraction) as usize].as_micros();
            println!(
                "{label:>20}, {in_flight:>3} in flight: {:>7.0} requests/s, p50 {} us, p99 {} us",
                count as f64 / ROUND.as_secs_f64(),
                percentile(0.5),
                percentile(0.99)
            );
        }
    }

    let (count, body) = (1_000_000, Bytes::from(vec![7; BODY_BYTES]));
    let started = Instant::now();
    let deadline = started + Duration::from_secs(60);
    for _ in 0..count {
        let send_result =
            pair.from.send(pair.to, pair.address, TrafficClass::Control, body.clone(), deadline).await;
        send_result.expect("queued");
    }
    while pair.echo.delivered.load(Ordering::Relaxed) < count {
        pair.echo.progress.notified().await;
    }
    println!("one-way messages: {:.0}/s", f64::from(count as u32) / started.elapsed().as_secs_f64());

    let bulk = Bytes::from(vec![7; 256 << 20]);
    let started = Instant::now();
    let reply =
        pair.from.request(pair.to, pair.address, TrafficClass::Bulk, bulk, deadline).await.expect("bulk");
    let mib = (reply.len() >> 20) as f64;
    println!("bulk, there and back: {:.0} MiB/s each way", mib / started.elapsed().as_secs_f64());
}

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(run());
}
