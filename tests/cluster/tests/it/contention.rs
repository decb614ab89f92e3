//! Callers that exhaust a resource do not starve other callers.

use std::io::Write;
use std::net::TcpStream;
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::join_client;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::http::HttpClient;
use shardloom_harness::http::call_path;

/// Size of a body that is large enough to be forwarded on its own stream.
const LARGE_BYTES: usize = 100_000;
/// More large calls than a node used to forward to one peer concurrently.
const WAITING: usize = 8;

/// Number of clients that disconnect while their calls wait on one shard.
const IMPATIENT: usize = 12;
/// How long one call blocks that shard, in milliseconds.
const BUSY_MS: &str = "5000";

/// Number of concurrent CPU-bound callers, each on its own shard.
const COMPUTING: usize = 60;
/// The script that each of them runs. It takes about 100 ms.
const COMPUTE_SCRIPT: &str = "busy 80";

/// Memory limit for all guests of a node: enough for a fraction of the test's thousand keys.
const GUESTS_BYTES_MAX: u64 = 32 << 20;
/// The memory of a `word-count` instance: two initial pages, and one for its heap.
const INSTANCE_BYTES: u64 = 3 * (64 << 10);

/// Returns the number of calls in flight on a node, including those forwarded to it.
fn calls_in_flight(cluster: &Cluster, node: usize) -> Result<usize> {
    cluster.metric(node, "shardloom_calls_in_flight")
}

/// Returns `count` keys whose shards `owner` owns.
fn keys_of(cluster: &Cluster, owner: usize, count: usize) -> Result<Vec<String>> {
    let id = cluster.id_of(owner)?;
    let mut keys = Vec::new();
    for number in 0.. {
        let key = format!("k{number}");
        let stamp =
            cluster.call(owner, "echo", &key, "", b"")?.owner_and_epoch().context("no owner stamp")?;
        if stamp.node == id {
            keys.push(key);
        }
        if keys.len() == count {
            break;
        }
    }
    Ok(keys)
}

#[test]
fn waiting_large_calls_block_nothing() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("echo", "echo", &[])?;
        let flags = ["--key-from", "header:x-key", "--grant", "http:granted.test"];
        cluster.deploy("web-faulty", "waits", &flags)?;
        let (ingress, owner) = (0, 1);
        let keys = keys_of(cluster, owner, WAITING + 1)?;
        let (free, busy) = keys.split_last().context("no keys")?;
        let url = cluster.url(ingress, "/w/waits/wait");
        thread::scope(|scope| {
            for key in busy {
                let url = &url;
                scope.spawn(move || {
                    let http = HttpClient::new();
                    let request = http
                        .request("POST", url)
                        .header("x-key", key)
                        .header("shardloom-timeout-ms", "20000");
                    // The call blocks until it times out.
                    request.body(vec![b'x'; LARGE_BYTES]).timeout(READY_TIMEOUT).send()
                });
            }
            cluster.wait("the calls to queue at the owner", READY_TIMEOUT, |cluster| {
                let in_flight = calls_in_flight(cluster, owner)?;
                ensure!(in_flight >= WAITING, "{in_flight} of {WAITING}");
                Ok(())
            })?;
            let echo = cluster.call(ingress, "echo", free, "", &vec![b'x'; LARGE_BYTES])?;
            ensure!(echo.status == 200 && echo.body.len() == LARGE_BYTES, "{}: {}", echo.status, echo.code());
            cluster.deploy("counter", "counter", &[])?;
            Ok::<_, anyhow::Error>(())
        })
        .map_err(|error| anyhow!("{error:#}"))
    });
}

#[test]
fn calls_of_disconnected_clients_never_start() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("echo", "echo", &[])?;
        cluster.deploy("scripted", "scripted", &[])?;
        // Large bodies use a separate forwarding path.
        for (ingress, padding) in [(0, 0), (1, 0), (0, 90_000)] {
            let owner = 1;
            let key = &keys_of(cluster, owner, 1)?[0];
            let path = call_path("scripted", key, "");
            let url = cluster.url(owner, &path);
            let busy = thread::spawn(move || {
                HttpClient::new()
                    .request("POST", url)
                    .header("shardloom-timeout-ms", BUSY_MS)
                    .body("loop")
                    .send()
            });
            let is_busy = |at_least: usize| {
                move |cluster: &Cluster| {
                    let in_flight = calls_in_flight(cluster, owner)?;
                    ensure!(in_flight >= at_least, "{in_flight} of {at_least}");
                    Ok(())
                }
            };
            cluster.wait("the shard to be busy", READY_TIMEOUT, is_busy(1))?;
            let script = format!("add done 1{}", " ".repeat(padding));
            let head = format!(
                "POST {path} HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n{script}",
                script.len()
            );
            let start_call = || -> Result<TcpStream> {
                let mut stream = TcpStream::connect(cluster.node(ingress).addresses.http)?;
                stream.write_all(head.as_bytes())?;
                Ok(stream)
            };
            let clients = (0..IMPATIENT).map(|_| start_call()).collect::<Result<Vec<_>>>()?;
            cluster.wait("the calls to queue", READY_TIMEOUT, is_busy(1 + IMPATIENT))?;
            drop(clients);
            busy.join().map_err(|_| anyhow::anyhow!("the client panicked"))??;
            // The busy guest releases the shard when it times out, or slightly later on a loaded machine.
            let http = HttpClient::new();
            let request =
                http.request("POST", cluster.url(owner, &path)).header("shardloom-timeout-ms", "60000");
            let done_text = request.body("get done").timeout(READY_TIMEOUT).send()?.ensure_ok()?.text();
            ensure!(
                done_text.trim() == "none",
                "{done_text} of {IMPATIENT} abandoned calls were executed through node {ingress}, with {padding} bytes of padding"
            );
        }
        Ok(())
    });
}

#[test]
fn cpu_bound_guests_do_not_starve() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("scripted", "busy", &[])?;
        cluster.deploy("counter", "counter", &[])?;
        let statuses = thread::scope(|scope| {
            let callers: Vec<_> = (0..COMPUTING)
                .map(|caller| {
                    let url = cluster.url(caller % 3, &call_path("busy", &format!("k{caller}"), ""));
                    scope.spawn(move || {
                        let http = HttpClient::new();
                        let request = http.request("POST", url).header("shardloom-timeout-ms", "60000");
                        Ok::<_, anyhow::Error>(
                            request.body(COMPUTE_SCRIPT).timeout(READY_TIMEOUT).send()?.status,
                        )
                    })
                })
                .collect();
            cluster.wait("enough concurrent callers", READY_TIMEOUT, |cluster| {
                let in_flight = calls_in_flight(cluster, 0)?;
                ensure!(in_flight > 1, "{in_flight}");
                Ok(())
            })?;
            for round in 0..30 {
                cluster.call(round % 3, "counter", &round.to_string(), "add", b"1")?.ensure_ok()?;
            }
            let replies = callers.into_iter().map(|caller| join_client(caller)?);
            replies.collect::<Result<Vec<u16>>>()
        })?;
        ensure!(statuses.iter().all(|status| *status == 200), "{statuses:?}");
        Ok(())
    });
}

#[test]
fn memory_limit_evicts_without_failing_calls() {
    let flags = vec!["--set".to_owned(), format!("limits.guests_memory_bytes_max={GUESTS_BYTES_MAX}")];
    with_cluster(
        ClusterOptions::new(1).map(|options| ClusterOptions {
            bootstrap_flags: flags,
            shards: 1024,
            ..options
        }),
        |cluster| {
            cluster.deploy("word-count", "words", &[])?;
            for round in 1..=2 {
                for key in 0..1000 {
                    let reply = cluster.call(0, "words", &format!("k{key}"), "add", b"1")?.ensure_ok()?;
                    ensure!(reply.text() == round.to_string(), "k{key} has the total {}", reply.text());
                }
            }
            let warm: u64 = cluster.metric(0, "shardloom_instances")?;
            let evictions: u64 = cluster.metric(0, "shardloom_instances_evicted_total")?;
            let fits = warm * INSTANCE_BYTES <= GUESTS_BYTES_MAX;
            ensure!(fits && evictions > 0, "{warm} instances are warm, {evictions} were evicted");
            Ok(())
        },
    );
}
