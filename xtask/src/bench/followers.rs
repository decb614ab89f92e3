//! `cargo xtask bench followers`: what thousands of followers on one node cost, and how long an event takes to the last of
//! them, beside a NATS server that keeps nothing.

use std::io::Write;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use shardloom_harness::Options;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use super::beside::{calls_beside, post, told};
use super::connection::Connection;
use super::figures::Figures;
use super::prepare;
use super::scale::resident_kib;
use super::state::server::{Server, free_address, is_installed, wait_for};

/// The guest that publishes, and the name it is deployed under.
const WORKLOAD: &str = "live";
/// What each event says. Its last byte is in nothing else that a follower reads.
const EVENT: &str = "somebody has moved from here to there #";
/// The time from one event of an object to the next.
const EVERY: Duration = Duration::from_secs(1);
/// How long anything may take.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Measure feeds.
#[derive(Args)]
pub(crate) struct Followers {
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

/// Clients that read, on one thread.
struct Crowd {
    /// Tells when the last follower of an object has got an event.
    heard: mpsc::Receiver<Instant>,
    _readers: JoinSet<()>,
    _thread: Runtime,
}

impl Followers {
    pub(crate) fn run(self) -> Result<()> {
        ensure!(
            self.objects > 0 && self.followers.is_multiple_of(self.objects),
            "give each object as many followers"
        );
        prepare()?;
        self.ours()?;
        if is_installed("nats-server", "apt-get install nats-server") {
            self.nats()?;
        }
        Ok(())
    }

    fn ours(&self) -> Result<()> {
        let cluster = Cluster::start_with(Options::of(3)?)?;
        cluster.wait("the workload deployed", WAIT_MAX, |cluster| {
            cluster.deploy(WORKLOAD, WORKLOAD, &["--state-scope", "object"])
        })?;
        let ((), alone) = calls_beside(&cluster, WORKLOAD, || {
            thread::sleep(EVERY * self.seconds);
            Ok(())
        })?;
        let (node, mut caller) = (cluster.node(0), Connection::open(cluster.node(1).addresses.http)?);
        let pid = node.pid().context("the node runs")?;
        let before = resident_kib(pid)?;
        let follow = |object| {
            let path = call_path(WORKLOAD, &format!("room-{object}"), "view");
            format!("GET {path} HTTP/1.1\r\nhost: bench\r\naccept: text/event-stream\r\n\r\n")
        };
        let crowd = self.crowd(node.addresses.http, follow, "event: state")?;
        let publish = |object| caller.exchange(&post(WORKLOAD, &format!("room-{object}"), "add", EVENT));
        let (events, beside) = calls_beside(&cluster, WORKLOAD, || self.publish(&crowd, publish))?;
        self.report("shardloom, from the call", resident_kib(pid)?.saturating_sub(before), &events);
        println!(
            "calls that write through that node, alone: {}; beside the events: {}",
            told(&alone),
            told(&beside)
        );
        Ok(())
    }

    fn nats(&self) -> Result<()> {
        let (directory, address) = (TempDir::new()?, free_address()?);
        let flags = ["--addr", "127.0.0.1", "--port", &address.port().to_string()].map(str::to_owned);
        let server = Server::start(Command::new("nats-server").args(flags), directory.path())?;
        wait_for(address)?;
        let (before, hello) = (resident_kib(server.pid())?, "CONNECT {\"verbose\":false}\r\n");
        let crowd =
            self.crowd(address, |object| format!("{hello}SUB room-{object} 1\r\nPING\r\n"), "PONG")?;
        let mut caller = std::net::TcpStream::connect(address)?;
        caller.set_nodelay(true)?;
        caller.write_all(hello.as_bytes())?;
        let publish = |object| {
            Ok(caller.write_all(format!("PUB room-{object} {}\r\n{EVENT}\r\n", EVENT.len()).as_bytes())?)
        };
        let events = self.publish(&crowd, publish)?;
        self.report("nats, from the publish", resident_kib(server.pid())?.saturating_sub(before), &events);
        Ok(())
    }

    /// Connects all followers. Each says `hello` for its object, and follows once it has read `welcome`.
    fn crowd(&self, address: SocketAddr, hello: impl Fn(usize) -> String, welcome: &str) -> Result<Crowd> {
        let thread = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let ((last, heard), mut readers) = (mpsc::sync_channel(self.objects), JoinSet::new());
        let each = self.followers / self.objects;
        for object in 0..self.objects {
            let got = Arc::new(AtomicUsize::new(0));
            for _ in 0..each {
                let mut stream = thread.block_on(greeted(address, &hello(object), welcome))?;
                let (got, last, mut bytes) = (Arc::clone(&got), last.clone(), [0; 256]);
                let read = async move {
                    while let Ok(count @ 1..) = stream.read(&mut bytes).await {
                        if bytes[..count].contains(&b'#')
                            && (got.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(each)
                        {
                            let _ = last.try_send(Instant::now());
                        }
                    }
                };
                readers.spawn_on(read, thread.handle());
            }
        }
        Ok(Crowd { heard, _readers: readers, _thread: thread })
    }

    /// Has the objects publish in turn, and says how long each event has taken to its last follower.
    fn publish(&self, crowd: &Crowd, mut publish: impl FnMut(usize) -> Result<()>) -> Result<Figures> {
        let (begun, objects, mut figures) =
            (Instant::now(), u32::try_from(self.objects)?, Figures::default());
        for number in 0..self.seconds * objects {
            let sent = Instant::now();
            publish((number % objects) as usize)?;
            figures.add(crowd.heard.recv_timeout(WAIT_MAX).context("a follower lacks an event")? - sent);
            thread::sleep((EVERY * (number + 1) / objects).saturating_sub(begun.elapsed()));
        }
        Ok(figures)
    }

    fn report(&self, what: &str, kib: u64, events: &Figures) {
        let each = kib as f64 / self.followers as f64;
        println!(
            "{what} to the last of {} followers: {}; {each:.1} KiB each",
            self.followers / self.objects,
            told(events)
        );
    }
}

async fn greeted(address: SocketAddr, hello: &str, welcome: &str) -> Result<TcpStream> {
    let (mut stream, mut read) = (TcpStream::connect(address).await?, Vec::new());
    stream.write_all(hello.as_bytes()).await?;
    while !String::from_utf8_lossy(&read).contains(welcome) {
        let count = tokio::time::timeout(WAIT_MAX, stream.read_buf(&mut read)).await??;
        ensure!(count > 0, "a follower is refused: {}", String::from_utf8_lossy(&read));
    }
    Ok(stream)
}
