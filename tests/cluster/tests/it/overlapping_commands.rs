//! Admin commands that overlap. A proxy delays one command's requests while another command runs.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, until};

use crate::backup::back_up;

const DEADLINE: Duration = Duration::from_secs(120);
/// Enough keys to have rows on every shard.
const KEYS: usize = 40;
const RESTORE_ROWS: &str = "POST /v1/admin/restore/shards/";

/// A TCP proxy that delays all requests with a given prefix until it is opened or dropped.
struct RequestGate {
    address: SocketAddr,
    state: Arc<GateState>,
}

#[derive(Default)]
struct GateState {
    prefix: &'static str,
    reached: AtomicBool,
    opened: OnceLock<()>,
    dropped: AtomicBool,
}

impl RequestGate {
    fn new(upstream: SocketAddr, prefix: &'static str) -> Result<RequestGate> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let state = Arc::new(GateState { prefix, ..GateState::default() });
        let gate = RequestGate { address: listener.local_addr()?, state: Arc::clone(&state) };
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                if state.dropped.load(Ordering::SeqCst) {
                    return;
                }
                let state = Arc::clone(&state);
                thread::spawn(move || state.proxy(&client, upstream));
            }
        });
        Ok(gate)
    }

    /// Starts a command that sends its requests through the gate.
    fn spawn(&self, cluster: &Cluster, args: &[&str]) -> Result<Child> {
        let mut command = cluster.cli_command(args)?;
        command.arg("--server").arg(format!("http://{}", self.address));
        Ok(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?)
    }

    /// Waits until a request is delayed, or until the command has exited.
    fn wait(&self, command: &mut Child) -> Result<()> {
        until(self.state.prefix, DEADLINE, || {
            ensure!(self.is_reached() || command.try_wait()?.is_some(), "no such request yet");
            Ok(())
        })
    }

    fn is_reached(&self) -> bool {
        self.state.reached.load(Ordering::SeqCst)
    }

    fn open(&self) {
        self.state.opened.get_or_init(|| ());
    }
}

impl Drop for RequestGate {
    fn drop(&mut self) {
        self.open();
        self.state.dropped.store(true, Ordering::SeqCst);
        // Wakes the accept loop.
        let _ = TcpStream::connect(self.address);
    }
}

impl GateState {
    fn proxy(&self, client: &TcpStream, upstream: SocketAddr) -> io::Result<()> {
        let server = TcpStream::connect(upstream)?;
        let (mut replies, mut to_client) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || {
            let _ = io::copy(&mut replies, &mut to_client);
            let _ = to_client.shutdown(Shutdown::Both);
        });
        let forward_result = self.forward_requests(client, &server);
        server.shutdown(Shutdown::Both).and(forward_result)
    }

    fn forward_requests(&self, mut client: &TcpStream, mut server: &TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let count = client.read(&mut buffer)?;
            if count == 0 {
                return Ok(());
            }
            if buffer[..count].starts_with(self.prefix.as_bytes()) {
                self.reached.store(true, Ordering::SeqCst);
                self.opened.wait();
            }
            server.write_all(&buffer[..count])?;
        }
    }
}

fn options() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 8, ..ClusterOptions::new(1)? })
}

/// Adds `amount` to every counter of `shop`, and checks the new totals.
fn add(cluster: &Cluster, amount: &str, expected: &str) -> Result<()> {
    for key in 0..KEYS {
        let total =
            cluster.call(0, "shop", &format!("key-{key}"), "add", amount.as_bytes())?.ensure_ok()?.text();
        ensure!(total == expected, "key-{key} has {total}, expected {expected}");
    }
    Ok(())
}

/// Deploys `shop` with every counter at 5, and returns the node's address.
fn deploy_shop(cluster: &Cluster) -> Result<SocketAddr> {
    cluster.deploy("counter", "shop", &[])?;
    add(cluster, "5", "5")?;
    Ok(cluster.node(0).addresses.http)
}

/// Waits for a command, and returns whether it succeeded and its standard error.
fn finish(command: Child) -> Result<(bool, String)> {
    let output = command.wait_with_output()?;
    Ok((output.status.success(), String::from_utf8(output.stderr)?))
}

#[test]
fn backup_during_restore_is_complete_or_fails() {
    with_cluster(options(), |cluster| {
        let node = deploy_shop(cluster)?;
        let monday = back_up(cluster, "monday")?;
        let nightly = cluster.directory().join("nightly").display().to_string();
        let last_shard = RequestGate::new(node, "GET /v1/admin/backup/shards/7 ")?;
        let status = RequestGate::new(last_shard.address, "GET /v1/status ")?;
        let rows = RequestGate::new(node, RESTORE_ROWS)?;

        // The restore begins after the backup's first check, and ends before its last shard.
        let mut backup = status.spawn(cluster, &["backup", &nightly])?;
        status.wait(&mut backup)?;
        let mut restore = rows.spawn(cluster, &["restore", &monday, "--workload", "shop"])?;
        rows.wait(&mut restore)?;
        ensure!(status.is_reached() && rows.is_reached(), "the commands did not overlap");
        status.open();
        last_shard.wait(&mut backup)?;
        rows.open();
        let (is_restored, stderr) = finish(restore)?;
        ensure!(is_restored, "{stderr}");
        last_shard.open();

        let (is_saved, stderr) = finish(backup)?;
        if is_saved {
            cluster.cli(&["restore", &nightly, "--workload", "shop"])?;
        } else {
            ensure!(stderr.contains("being restored"), "{stderr}");
        }
        add(cluster, "0", "5")
    });
}

#[test]
fn slower_restore_reports_completion() {
    with_cluster(options(), |cluster| {
        let rows = RequestGate::new(deploy_shop(cluster)?, RESTORE_ROWS)?;
        let monday = back_up(cluster, "monday")?;
        let args = ["restore", monday.as_str(), "--workload", "shop"];
        let mut slower = rows.spawn(cluster, &args)?;
        rows.wait(&mut slower)?;
        cluster.cli(&args)?;
        add(cluster, "100", "105")?;
        rows.open();
        let (is_restored, stderr) = finish(slower)?;
        ensure!(is_restored && stderr.contains("the restore is complete"), "{stderr}");
        add(cluster, "0", "105")
    });
}

#[test]
fn to_objects_keeps_concurrent_rollback() {
    with_cluster(options(), |cluster| {
        let scan = RequestGate::new(deploy_shop(cluster)?, "GET /v1/admin/backup/shards/")?;
        cluster.deploy("counter", "shop", &["--config", "release=bad"])?;
        let directory = cluster.directory().join("by-shard").display().to_string();
        let mut conversion = scan.spawn(cluster, &["to-objects", "shop", &directory])?;
        scan.wait(&mut conversion)?;
        cluster.cli(&["rollback", "shop"])?;
        scan.open();
        let (is_converted, stderr) = finish(conversion)?;
        ensure!(!is_converted && stderr.contains("nothing was changed"), "{stderr}");
        let workloads: Value = cluster.admin(0, "GET", "/v1/workloads").send()?.ensure_ok()?.json()?;
        ensure!(workloads[0]["version"] == 1, "{workloads}");
        add(cluster, "0", "5")
    });
}
