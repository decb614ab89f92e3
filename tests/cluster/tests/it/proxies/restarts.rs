//! No request is lost or executed twice during a rolling restart (`docs/operations/upgrades.md`), through
//! every proxy and with both HTTP versions.
//!
//! `SHARDLOOM_RUNS=100` sends at least 10,000 requests, and keeps restarting the nodes until they are done.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::capability::Capability;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::random::Random;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::kinds::ProxyKind;
use super::route::{ProxyRoute, REQUESTS_PER_CONNECTION};

/// Requests per route. `SHARDLOOM_RUNS` multiplies it.
const REQUESTS: usize = 10;
/// A client's longest pause between two connections. It makes the proxies' upstream connections alternate
/// between busy and idle.
const PAUSE_MS_MAX: usize = 600;

/// Sends requests until at least `minimum` are sent and the nodes have restarted, and returns their number.
async fn send_until_restarted(
    route: &ProxyRoute,
    minimum: usize,
    has_restarted: &AtomicBool,
) -> Result<usize> {
    let mut random = Random::new(7, u64::from(route.proxy.port()) + route.client as u64);
    let (started, mut sent_count, mut failures) = (Instant::now(), 0, Vec::new());
    while sent_count < minimum || !has_restarted.load(Ordering::Relaxed) {
        failures
            .extend(route.send().await?.iter().map(|reply| format!("at {:?}: {reply}", started.elapsed())));
        sent_count += REQUESTS_PER_CONNECTION;
        sleep(Duration::from_millis(random.below(PAUSE_MS_MAX) as u64)).await;
    }
    ensure!(
        failures.is_empty(),
        "{} of {sent_count} requests were lost:\n{}",
        failures.len(),
        failures.join("\n")
    );
    Ok(sent_count)
}

/// Sends requests over all routes concurrently, and returns the number for each.
#[tokio::main(flavor = "current_thread")]
async fn send_on_all_routes(
    routes: &[ProxyRoute],
    minimum: usize,
    has_restarted: &Arc<AtomicBool>,
) -> Vec<Result<usize>> {
    let mut senders = JoinSet::new();
    for (index, route) in routes.iter().cloned().enumerate() {
        let has_restarted = Arc::clone(has_restarted);
        senders.spawn(async move { (index, send_until_restarted(&route, minimum, &has_restarted).await) });
    }
    let mut results = senders.join_all().await;
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, sent)| sent).collect()
}

/// Restarts each node as described in `docs/operations/upgrades.md`.
fn restart_all(cluster: &mut Cluster) -> Result<()> {
    for node in 0..cluster.size() {
        cluster.terminate(node)?;
        cluster.restart(node)?;
        cluster.cli(&["status", "--wait", "600", "--all-nodes"])?;
    }
    Ok(())
}

/// Restarts the nodes while `clients` clients per route send requests through the proxies.
fn check_rolling_restart(kinds: &[ProxyKind], clients: usize) {
    if !Capability::all_available(&[Capability::Proxies]) {
        return;
    }
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let runs = std::env::var("SHARDLOOM_RUNS").map_or(Ok(1), |runs| runs.parse::<usize>())?;
        let IpAddr::V4(first) = cluster.node(0).addresses.http.ip() else {
            bail!("the node's address is not in 127.0.0.0/8")
        };
        let [a, b, c, _] = first.octets();
        let (mut proxies, mut routes) = (Vec::new(), Vec::new());
        for (kind, host) in kinds.iter().zip(101..) {
            let (proxy, proxy_routes) = kind.start(cluster, [a, b, c, host].into())?;
            proxies.push(proxy);
            routes.extend(
                (0..clients)
                    .flat_map(|client| proxy_routes.clone().map(|route| ProxyRoute { client, ..route })),
            );
        }

        let has_restarted = Arc::new(AtomicBool::new(false));
        let send_results = thread::scope(|scope| {
            let senders = scope.spawn(|| send_on_all_routes(&routes, runs * REQUESTS, &has_restarted));
            let mut end = restart_all(cluster);
            has_restarted.store(true, Ordering::Relaxed);
            while end.is_ok() && !senders.is_finished() {
                end = restart_all(cluster);
            }
            let send_results = senders.join().expect("no thread panics");
            end.map(|()| send_results)
        })?;
        let (mut total, mut errors) = (0, Vec::new());
        for (route, send_results) in routes.iter().zip(send_results) {
            let counter_value = cluster.call(0, "counter", &route.key(), "get", b"")?.ensure_ok()?.text();
            match send_results {
                Ok(send_results) if counter_value == send_results.to_string() => total += send_results,
                Ok(send_results) => errors
                    .push(format!("{}: {send_results} were sent, {counter_value} executed", route.key())),
                Err(error) => errors.push(format!("{}: {error:#}; executed: {counter_value}", route.key())),
            }
        }
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        println!("{total} requests succeeded, and each was executed once");
        Ok(())
    });
}

#[test]
fn rolling_restart_loses_no_request() {
    check_rolling_restart(&ProxyKind::all(), 1);
}

/// nginx does not check readiness. It keeps sending to a node until the port is closed.
#[test]
fn restart_works_without_readiness_checks() {
    check_rolling_restart(&[ProxyKind::nginx()], 5);
}
