//! The training workload for profile-guided optimisation: a cluster that performs typical operations.
//!
//! The compiler optimises code that never ran here for size instead of speed, so add any new hot path to this
//! workload.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::Request;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT};
use shardloom_harness::durable_calls::DurableCallLoad;
use shardloom_harness::http::call_path;
use shardloom_harness::{ClusterOptions, artefacts};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use xtask::{guests, wasm_target};

use super::worker_training;

/// The arguments of each `shardloom bench` run.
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
/// The duration of each load, per route to the owner. Together they are long enough for several state
/// flushes.
const LOAD_SECONDS: &str = "3";
/// The size of a large value.
const LARGE_BYTES: usize = 256 << 10;
/// The number of concurrent streams on an HTTP/2 connection, and the number of requests on each.
const STREAMS: usize = 32;
const STREAM_ROUNDS: usize = 200;
/// The timeout for all those requests. They normally take seconds, but an instrumented binary is slow.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the workload on a cluster of this binary, then shuts it down gracefully, because a process writes its
/// profile on exit.
pub(super) fn run(binary: &Path) -> Result<()> {
    guests::build_rust(&wasm_target::ensure()?)?;
    artefacts::use_binary(binary.to_owned());
    eprintln!("==> training");
    let mut cluster = Cluster::start_with(ClusterOptions { shards: 1024, ..ClusterOptions::new(3)? })?;
    cluster.deploy("counter", "counter", &[])?;
    cluster.deploy("counter", "objects", &["--state-scope", "object"])?;
    cluster.deploy("web-kv", "web-kv", &["--key-from", "path:1"])?;
    cluster.deploy("kv", "kv", &[])?;
    DurableCallLoad::deploy(&cluster)?;

    let large = cluster.directory().join("large");
    fs::write(&large, vec![b'v'; LARGE_BYTES])?;
    let bench = |load: &str| {
        let load = load.split(' ').map(|word| word.replace("{large}", &large.to_string_lossy()));
        let load: Vec<String> = load.collect();
        let mut args = vec!["bench", "--warm-up", "0", "--seconds", LOAD_SECONDS];
        args.extend(load.iter().map(String::as_str));
        cluster.cli(&args)
    };
    for load in LOADS {
        bench(load)?;
    }
    let nodes = (0..cluster.size()).map(|index| cluster.url(index, "")).collect();
    DurableCallLoad { nodes, clients: 8, name: "stored".to_owned() }.run_during(|| bench(LOADS[0]))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let calls = call_by_http2(cluster.node(0).addresses.http);
    let call_result = runtime.block_on(async { timeout(STREAMS_TIMEOUT, calls).await });
    call_result.context("the calls by HTTP/2 were not answered in time")??;
    worker_training::run(&cluster)?;

    // Exercise handovers, a start from disk, and shard copies.
    cluster.terminate(1)?;
    cluster.restart(1)?;
    cluster.join()?;
    cluster.wait_for_members(cluster.size(), READY_TIMEOUT)?;
    cluster.wait_until_settled(READY_TIMEOUT)?;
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
