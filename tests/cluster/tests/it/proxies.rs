//! nginx, HAProxy and Caddy in front of the nodes, configured as in `docs/operations/proxies.md`.
//!
//! `SHARDLOOM_RUNS=100` sends 10,000 requests through each.

mod kinds;
mod restarts;
mod route;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::capability::Capability;
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::call_path;
use shardloom_harness::proxy::Proxy;
use shardloom_harness::random::Random;
use shardloom_harness::{ClusterOptions, HttpClient};

/// The default number of request rounds, each followed by a pause. `SHARDLOOM_RUNS` overrides it.
const ROUNDS: usize = 5;
/// Requests per round, through each proxy.
const REQUESTS: usize = 100;
const CLIENTS: usize = 10;
/// The proxies' idle timeout in this test, so that requests arrive just before and just after it.
const IDLE_MS: u64 = 1_000;

/// Returns the code block in `language` from the documentation page.
fn configuration(language: &str) -> Result<String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operations/proxies.md");
    let page = fs::read_to_string(&page).with_context(|| page.display().to_string())?;
    let (_, block) =
        page.split_once(&format!("```{language}\n")).with_context(|| format!("no {language}"))?;
    Ok(block.split("```").next().unwrap_or_default().to_owned())
}

/// Rewrites a configuration to use this cluster's nodes and to listen on `host`, at the documented port.
fn with_addresses(text: &str, cluster: &Cluster, host: &str) -> String {
    let mut text = text.to_owned();
    for (index, port) in ["7080", "7090", "7100"].iter().enumerate() {
        let node = cluster.node(index).addresses.http.to_string();
        text = text.replace(&format!("127.0.0.1:{port}"), &node);
    }
    text.replace("127.0.0.1:808", &format!("{host}:808"))
        .replace("bind 127.0.0.1\n", &format!("bind {host}\n"))
}

/// Sends requests with pauses close to the idle timeout. Each must be answered and executed exactly once.
fn send_requests(proxy: SocketAddr, rounds: usize) -> Result<()> {
    let http = HttpClient::new();
    let mut random = Random::new(7, 0);
    for round in 0..rounds {
        run_clients(0..CLIENTS, |client| {
            for _ in 0..REQUESTS / CLIENTS {
                let path = call_path("counter", &format!("{proxy}-{client}"), "add");
                let reply = http.request("POST", format!("http://{proxy}{path}")).body(b"1").send()?;
                ensure!(reply.status == 200, "round {round}: {} {}", reply.status, reply.text());
            }
            Ok(())
        })?;
        thread::sleep(Duration::from_millis(IDLE_MS - 50 + random.below(100) as u64));
    }
    for client in 0..CLIENTS {
        let path = call_path("counter", &format!("{proxy}-{client}"), "get");
        let total = http.request("POST", format!("http://{proxy}{path}")).send()?.ensure_ok()?.text();
        ensure!(total == (rounds * REQUESTS / CLIENTS).to_string(), "{total} of client {client}");
    }
    Ok(())
}

#[test]
fn proxies_forward_requests_and_client_address() {
    if !Capability::all_available(&[Capability::Proxies]) {
        return;
    }
    let trust_flags = ["--trusted-proxy", "127.0.0.0/8"].map(str::to_owned).to_vec();
    with_cluster(
        ClusterOptions::new(3).map(|options| ClusterOptions { flags: trust_flags, ..options }),
        |cluster| {
            cluster.deploy("counter", "counter", &[])?;
            cluster.deploy("web-faulty", "site", &["--key-from", "path:1"])?;
            cluster.deploy("web-stream", "stream", &["--key-from", "path:1", "--stream"])?;
            let rounds = std::env::var("SHARDLOOM_RUNS").map_or(Ok(ROUNDS), |runs| runs.parse())?;
            let host = cluster.node(0).addresses.http.ip();
            let config_for = |language| {
                let text = with_addresses(&configuration(language)?, cluster, &host.to_string());
                let idle = format!("{IDLE_MS}ms");
                let text = text.replace("keepalive_timeout 60s", &format!("keepalive_timeout {idle}"));
                anyhow::Ok(text.replace("keepalive 60s", &format!("keepalive {idle}")))
            };
            let proxies = [8080, 8081, 8083].map(|port| SocketAddr::new(host, port));
            let [at_nginx, at_haproxy, at_caddy] = proxies;
            let _nginx = Proxy::nginx(&config_for("nginx")?, cluster.directory(), at_nginx)?;
            let _haproxy = Proxy::haproxy(&config_for("haproxy")?, cluster.directory(), at_haproxy)?;
            let _caddy = Proxy::caddy(&config_for("caddyfile")?, cluster.directory(), at_caddy)?;
            run_clients(proxies, |proxy| send_requests(proxy, rounds))?;

            for proxy in proxies {
                let headers = HttpClient::new()
                    .request("GET", format!("http://{proxy}/w/site/seen"))
                    .send()?
                    .ensure_ok()?
                    .text();
                // The client's address, followed by the proxy's.
                ensure!(headers.contains("x-forwarded-for: 127.") && headers.contains(", 127."), "{headers}");
                let large = vec![b'x'; 10 << 20];
                let count_reply = HttpClient::new()
                    .request("POST", format!("http://{proxy}/w/stream/count"))
                    .body(large.clone())
                    .send()?;
                ensure!(count_reply.ensure_ok()?.text() == large.len().to_string(), "not all bytes arrived");
            }
            Ok(())
        },
    );
}
