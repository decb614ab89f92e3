//! What a binary is trained by: a cluster of it does what clusters mostly do.
//!
//! The compiler makes code that never ran here small rather than fast. So a new path that calls often take belongs
//! here.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::Request;
use shardloom_harness::cluster::{Cluster, READY_MAX};
use shardloom_harness::http::call_path;
use shardloom_harness::stored::StoredLoad;
use shardloom_harness::{Options, artefacts};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::{guests, wasm_target};

/// Each is a run of `shardloom bench`.
const LOADS: [&str; 9] = [
    "counter --clients 1 --method add --body 1",
    "counter --clients 1 --method get",
    "counter --clients 64 --method add --body 1 --through all,owner",
    "counter --clients 64 --method get --through all,owner",
    "counter --clients 256 --method add --body 1",
    "counter --clients 16 --method add --method get --body 1 --keys 100000 --key-prefix many-",
    "objects --clients 32 --method add --method get --body 1 --zipf 0.99",
    "web-kv --clients 32 --method PUT --method GET --path /{key} --body tea",
    "kv --clients 4 --method put --method get --body-file {large} --keys 20",
];
/// How long each lasts, for each way to the owner: together long enough for several flushes of the state.
const LOAD_SECONDS: &str = "3";
/// The size of a large value.
const LARGE_BYTES: usize = 256 << 10;
/// Requests at once on a connection of HTTP/2, and how often they are made.
const STREAMS: usize = 32;
const STREAM_ROUNDS: usize = 200;
/// How long all of them may take: seconds as a rule, but a binary that counts is slow.
const STREAMS_TIME_MAX: Duration = Duration::from_secs(300);

/// Has a cluster of this binary work, and end in order: a process writes its counts when it ends.
pub(super) fn run(binary: &Path) -> Result<()> {
    guests::build_rust(&wasm_target::ensure()?)?;
    artefacts::use_binary(binary.to_owned());
    eprintln!("==> training");
    let mut cluster = Cluster::start_with(Options { shards: 1024, ..Options::of(3)? })?;
    cluster.deploy("counter", "counter", &[])?;
    cluster.deploy("counter", "objects", &["--state-scope", "object"])?;
    cluster.deploy("web-kv", "web-kv", &["--key-from", "path:1"])?;
    cluster.deploy("kv", "kv", &[])?;
    StoredLoad::deploy(&cluster)?;

    let large = cluster.directory().join("large");
    fs::write(&large, vec![b'v'; LARGE_BYTES])?;
    let bench = |load: &str| {
        let load = load.split(' ').map(|word| word.replace("{large}", &large.to_string_lossy()));
        let load: Vec<String> = load.collect();
        let mut words = vec!["bench", "--warm-up", "0", "--seconds", LOAD_SECONDS];
        words.extend(load.iter().map(String::as_str));
        cluster.cli(&words)
    };
    for load in LOADS {
        bench(load)?;
    }
    let nodes = (0..cluster.size()).map(|index| cluster.url(index, "")).collect();
    StoredLoad { nodes, clients: 8, name: "stored".to_owned() }.during(|| bench(LOADS[0]))?;
    let threads = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let calls = call_by_http2(cluster.node(0).addresses.http);
    let called = threads.block_on(async { timeout(STREAMS_TIME_MAX, calls).await });
    called.context("the calls by HTTP/2 were not answered in time")??;

    // Hand-overs, a start from disk, and copies of shards.
    cluster.terminate(1)?;
    cluster.restart(1)?;
    cluster.join()?;
    cluster.wait_for_members(cluster.size(), READY_MAX)?;
    cluster.wait_until_settled(READY_MAX)?;
    (0..cluster.size()).try_for_each(|index| cluster.terminate(index))
}

async fn call_by_http2(address: SocketAddr) -> Result<()> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (requests, connection) = h2::client::handshake(stream).await?;
    let mut callers = JoinSet::new();
    for key in 0..STREAMS {
        let uri = format!("http://{address}{}", call_path("counter", &format!("stream-{key}"), "add"));
        let requests = requests.clone();
        callers.spawn(async move {
            for _ in 0..STREAM_ROUNDS {
                let request = Request::post(&uri).body(())?;
                let (reply, mut body) = requests.clone().ready().await?.send_request(request, false)?;
                body.send_data(Bytes::from_static(b"1"), true)?;
                let mut reply = reply.await?;
                ensure!(reply.status().is_success(), "a call by HTTP/2 got {}", reply.status());
                while reply.body_mut().data().await.transpose()?.is_some() {}
            }
            Ok(())
        });
    }
    tokio::select! {
        ended = connection => bail!("the connection of HTTP/2 has ended before its calls: {ended:?}"),
        called = callers.join_all() => called.into_iter().collect(),
    }
}
