//! The part of the [training](super::training) that runs a TypeScript application's paths: a gateway, inner
//! calls, asynchronous handlers, resident objects, SQL and sockets.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::HttpClient;
use shardloom_harness::live::socket::Socket;
use shardloom_harness::{artefacts, until};

/// A Wrangler project, and its hostname.
const PROJECT: &str = "tests/durable-objects/training";
const HOST: &str = "worker.localhost";
/// The actions of that Worker, and the number of requests that each client sends for them.
const ACTIONS: [(&str, usize); 6] =
    [("echo", 1500), ("visits", 1000), ("visit", 300), ("fetch", 300), ("post", 100), ("recent", 300)];
const CLIENTS: usize = 12;
/// The number of objects. They all stay resident.
const ROOMS: usize = 50;
/// The number of sockets in each client's room, and the number of messages that it broadcasts to them.
const SOCKETS: usize = 5;
const BROADCASTS: usize = 300;
/// The timeout of a request or a broadcast. The first ones wait while an instrumented binary compiles.
const TIMEOUT: Duration = Duration::from_secs(300);

pub(super) fn run(cluster: &Cluster) -> Result<()> {
    deploy(cluster)?;
    let http = HttpClient::with_connections(CLIENTS);
    for (action, count) in ACTIONS {
        run_clients(0..CLIENTS, |client| {
            (client..client + count).try_for_each(|number| {
                let url = cluster.url(client % cluster.size(), &format!("/{action}/{}", number % ROOMS));
                let request = http.request("POST", url).header("host", HOST).body("Tea is ready.");
                request.timeout(TIMEOUT).send()?.ensure_ok().map(drop)
            })
        })
        .with_context(|| format!("the Worker's action `{action}`"))?;
    }
    run_clients(0..CLIENTS, |client| broadcast(cluster, client)).map(drop)
}

/// Deploys a copy of the project, because a build writes to its directory.
fn deploy(cluster: &Cluster) -> Result<()> {
    let copy = cluster.directory().join("worker");
    fs::create_dir(&copy)?;
    for file in ["wrangler.toml", "worker.js"] {
        fs::copy(artefacts::workspace().join(PROJECT).join(file), copy.join(file))?;
    }
    cluster.cli(&["deploy", &copy.to_string_lossy()]).map(drop)
}

fn broadcast(cluster: &Cluster, room: usize) -> Result<()> {
    let open = |index: usize| {
        let node = cluster.node(index % cluster.size()).addresses.http;
        Socket::open_at_host(node, HOST, &format!("/fetch/{room}"))
    };
    let mut sockets = (0..SOCKETS).map(open).collect::<Result<Vec<_>>>()?;
    for number in 0..BROADCASTS {
        sockets[number % SOCKETS].send("Tea is ready.")?;
        for socket in &mut sockets {
            until("a broadcast", TIMEOUT, || socket.read()?.context("no message has arrived"))?;
        }
    }
    Ok(())
}
