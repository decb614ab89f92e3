//! `cargo xtask bench followers`: the cost of thousands of subscribers on one node, and the latency of an
//! event to the last of them, compared with a NATS server without persistence.

use std::io::Write;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use super::background_calls::{format_percentiles, measure_calls_during};
use super::connection::{Connection, encode_call};
use super::prepare;
use super::process_stats::resident_kib;
use super::samples::Samples;
use super::state::server::{ServerProcess, free_address, is_installed, wait_for};

/// The guest that publishes, and its workload name.
const WORKLOAD: &str = "live";
/// The payload of each event. Its last byte occurs in nothing else that a subscriber reads.
const EVENT: &str = "somebody has moved from here to there #";
/// The interval between an object's events.
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for any step.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Measure feeds.
#[derive(Args)]
pub(crate) struct SubscribersBench {
    /// How many follow, all through one node.
    #[arg(long, default_value_t = 10_000)]
    followers: usize,
    /// Over how many objects they are spread.
    #[arg(long, default_value_t = 1)]
    objects: usize,
    /// For how many seconds each object has an event a second.
    #[arg(long, default_value_t = 10)]
    seconds: u32,
}

/// Subscriber connections, which are read on one thread.
struct SubscriberPool {
    /// The times at which an object's last subscriber received an event.
    delivered: mpsc::Receiver<Instant>,
    _readers: JoinSet<()>,
    _runtime: Runtime,
}

impl SubscribersBench {
    pub(crate) fn run(self) -> Result<()> {
        ensure!(
            self.objects > 0 && self.followers.is_multiple_of(self.objects),
            "--followers must be a multiple of --objects"
        );
        prepare()?;
        self.run_shardloom()?;
        if is_installed("nats-server", "apt-get install nats-server") {
            self.run_nats()?;
        }
        Ok(())
    }

    fn run_shardloom(&self) -> Result<()> {
        let cluster = Cluster::start_with(ClusterOptions::new(3)?)?;
        cluster.wait("the workload to be deployed", WAIT_TIMEOUT, |cluster| {
            cluster.deploy(WORKLOAD, WORKLOAD, &["--state-scope", "object"])
        })?;
        let ((), baseline) = measure_calls_during(&cluster, WORKLOAD, || {
            thread::sleep(EVENT_INTERVAL * self.seconds);
            Ok(())
        })?;
        let node = cluster.node(0);
        let pid = node.pid().context("the node is not running")?;
        let kib_before = resident_kib(pid)?;
        let subscribe = |object| {
            let path = call_path(WORKLOAD, &format!("room-{object}"), "view");
            format!("GET {path} HTTP/1.1\r\nhost: bench\r\naccept: text/event-stream\r\n\r\n")
        };
        let pool = self.connect_subscribers(node.addresses.http, subscribe, "event: state")?;
        // Only now, because the node closes a connection whose first request takes ten seconds.
        let mut caller = Connection::open(cluster.node(1).addresses.http)?;
        let publish =
            |object| caller.exchange(&encode_call(WORKLOAD, &format!("room-{object}"), "add", EVENT));
        let (events, under_load) = measure_calls_during(&cluster, WORKLOAD, || self.publish(&pool, publish))?;
        self.report("shardloom, from the call", resident_kib(pid)?.saturating_sub(kib_before), &events);
        println!(
            "calls that write through that node, alone: {}; beside the events: {}",
            format_percentiles(&baseline),
            format_percentiles(&under_load)
        );
        Ok(())
    }

    fn run_nats(&self) -> Result<()> {
        let (directory, address) = (TempDir::new()?, free_address()?);
        let flags = ["--addr", "127.0.0.1", "--port", &address.port().to_string()].map(str::to_owned);
        let server = ServerProcess::start(Command::new("nats-server").args(flags), directory.path())?;
        wait_for(address)?;
        let (kib_before, hello) = (resident_kib(server.pid())?, "CONNECT {\"verbose\":false}\r\n");
        let pool = self.connect_subscribers(
            address,
            |object| format!("{hello}SUB room-{object} 1\r\nPING\r\n"),
            "PONG",
        )?;
        let mut caller = std::net::TcpStream::connect(address)?;
        caller.set_nodelay(true)?;
        caller.write_all(hello.as_bytes())?;
        let publish = |object| {
            Ok(caller.write_all(format!("PUB room-{object} {}\r\n{EVENT}\r\n", EVENT.len()).as_bytes())?)
        };
        let events = self.publish(&pool, publish)?;
        self.report(
            "nats, from the publish",
            resident_kib(server.pid())?.saturating_sub(kib_before),
            &events,
        );
        Ok(())
    }

    /// Connects all subscribers. Each sends `hello` for its object, and is subscribed once it has read
    /// `ready_marker`.
    fn connect_subscribers(
        &self,
        address: SocketAddr,
        hello: impl Fn(usize) -> String,
        ready_marker: &str,
    ) -> Result<SubscriberPool> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let ((last, deliveries), mut readers) = (mpsc::sync_channel(self.objects), JoinSet::new());
        let per_object = self.followers / self.objects;
        for object in 0..self.objects {
            let received_count = Arc::new(AtomicUsize::new(0));
            for _ in 0..per_object {
                let mut stream =
                    runtime.block_on(connect_and_subscribe(address, &hello(object), ready_marker))?;
                let (received_count, last, mut bytes) = (Arc::clone(&received_count), last.clone(), [0; 256]);
                let reader = async move {
                    while let Ok(count @ 1..) = stream.read(&mut bytes).await {
                        if bytes[..count].contains(&b'#')
                            && (received_count.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(per_object)
                        {
                            let _ = last.try_send(Instant::now());
                        }
                    }
                };
                readers.spawn_on(reader, runtime.handle());
            }
        }
        Ok(SubscriberPool { delivered: deliveries, _readers: readers, _runtime: runtime })
    }

    /// Publishes to the objects round-robin. Returns each event's latency to its last subscriber.
    fn publish(
        &self,
        pool: &SubscriberPool,
        mut publish: impl FnMut(usize) -> Result<()>,
    ) -> Result<Samples> {
        let (started, objects, mut samples) =
            (Instant::now(), u32::try_from(self.objects)?, Samples::default());
        for number in 0..self.seconds * objects {
            let sent_at = Instant::now();
            publish((number % objects) as usize)?;
            samples.add(
                pool.delivered.recv_timeout(WAIT_TIMEOUT).context("a subscriber missed an event")? - sent_at,
            );
            thread::sleep((EVENT_INTERVAL * (number + 1) / objects).saturating_sub(started.elapsed()));
        }
        Ok(samples)
    }

    fn report(&self, label: &str, kib: u64, events: &Samples) {
        let each = kib as f64 / self.followers as f64;
        println!(
            "{label} to the last of {} followers: {}; {each:.1} KiB each",
            self.followers / self.objects,
            format_percentiles(events)
        );
    }
}

async fn connect_and_subscribe(address: SocketAddr, hello: &str, ready_marker: &str) -> Result<TcpStream> {
    let (mut stream, mut received_bytes) = (TcpStream::connect(address).await?, Vec::new());
    stream.write_all(hello.as_bytes()).await?;
    while !String::from_utf8_lossy(&received_bytes).contains(ready_marker) {
        let count = tokio::time::timeout(WAIT_TIMEOUT, stream.read_buf(&mut received_bytes)).await??;
        ensure!(count > 0, "a subscriber was rejected: {}", String::from_utf8_lossy(&received_bytes));
    }
    Ok(stream)
}
