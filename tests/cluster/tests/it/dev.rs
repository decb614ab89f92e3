//! `shardloom dev`: a cluster in one process, and the removal of its nodes.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use shardloom_harness::cluster::READY_TIMEOUT;
use shardloom_harness::http::HttpClient;
use shardloom_harness::network::LocalPorts;
use shardloom_harness::process::clean_environment;
use shardloom_harness::{artefacts, until, wait};

/// Timeout for a process to exit after a signal.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
const NODES: u16 = 3;

/// A `shardloom dev` process and its cluster directory. The process is killed on drop.
struct DevProcess {
    directory: tempfile::TempDir,
    ports: LocalPorts,
    child: Option<Child>,
}

impl DevProcess {
    fn new() -> Result<DevProcess> {
        Ok(DevProcess { directory: tempfile::tempdir()?, ports: LocalPorts::reserve(NODES)?, child: None })
    }

    fn command(&self) -> Result<Command> {
        let mut command = Command::new(artefacts::binary()?);
        clean_environment(&mut command, self.directory.path());
        command.stdin(Stdio::null());
        Ok(command)
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Starts the process, and waits until it reports that it serves on `nodes` nodes.
    fn start(&mut self, nodes: u16) -> Result<()> {
        let mut command = self.command()?;
        command.args(["dev", "--shards", "16", "--nodes", &NODES.to_string()]);
        command.arg("--data").arg(self.data());
        self.run(command, nodes)
    }

    fn run(&mut self, mut command: Command, nodes: u16) -> Result<()> {
        command.args(["--http-port", &self.ports.first.to_string()]);
        let (out, err) = (File::create(self.file("out"))?, File::create(self.file("err"))?);
        self.child = Some(command.stdout(out).stderr(err).spawn().context("cannot start `shardloom dev`")?);
        self.wait_for("out", &format!("serves 16 shards on {nodes} node(s)"))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read_output(&self, name: &str) -> String {
        std::fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Waits until the output file `name` contains `expected`. Fails if the process has exited.
    fn wait_for(&mut self, name: &str, expected: &str) -> Result<()> {
        until(&format!("{expected:?}"), READY_TIMEOUT * 2, || {
            ensure!(
                self.read_output(name).contains(expected),
                "unexpected output: {}{}",
                self.read_output("out"),
                self.read_output("err")
            );
            Ok(())
        })?;
        self.check_running()
    }

    /// Fails if the process has exited.
    fn check_running(&mut self) -> Result<()> {
        let child = self.child.as_mut().context("the process was not started")?;
        if let Some(status) = child.try_wait()? {
            let message = format!("it ended by itself ({status}): {}", self.read_output("err"));
            return Err(wait::FatalError(message).into());
        }
        Ok(())
    }

    fn signal(&self, signal: &str) -> Result<()> {
        let child = self.child.as_ref().context("the process was not started")?;
        let status = Command::new("kill").args([&format!("-{signal}"), &child.id().to_string()]).status()?;
        ensure!(status.success(), "cannot send {signal}");
        Ok(())
    }

    /// Stops the process with SIGINT, like Ctrl-C.
    fn stop(&mut self) -> Result<()> {
        self.stop_with("INT")
    }

    fn stop_with(&mut self, signal: &str) -> Result<()> {
        self.signal(signal)?;
        let child = self.child.as_mut().context("the process was not started")?;
        let status = until("the process to exit", EXIT_TIMEOUT, || {
            child.try_wait()?.context("the process is still running")
        })?;
        ensure!(status.success(), "the process exited with {status}: {}", self.read_output("err"));
        self.child = None;
        Ok(())
    }

    /// Runs the CLI against all of the original nodes. The node that is never removed is listed first,
    /// because a removed node may exit while it is responding.
    fn cli(&self, args: &[&str]) -> Result<String> {
        let servers: Vec<String> = (0..NODES)
            .rev()
            .map(|index| format!("http://127.0.0.1:{}", self.ports.first + index * 10))
            .collect();
        let token = std::fs::read_to_string(self.data().join("node-1/admin.token"))?;
        let mut command = self.command()?;
        command.env("SHARDLOOM_SERVER", servers.join(",")).env("SHARDLOOM_ADMIN_TOKEN", token.trim());
        let output = command.args(args).output()?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns each member's node number and ID.
    fn ids(&self) -> Result<Vec<(u16, String)>> {
        let nodes: Vec<Value> = serde_json::from_str(&self.cli(&["nodes", "--json"])?)?;
        let numbered_ids = nodes.iter().map(|node| {
            let port =
                node["http"].as_str().and_then(|http| http.rsplit(':').next()).context("no address")?;
            let id = node["id"].as_str().context("no id")?;
            Ok(((port.parse::<u16>()? - self.ports.first) / 10 + 1, id.to_owned()))
        });
        numbered_ids.collect()
    }

    fn id_of(&self, index: u16) -> Result<String> {
        let id = self.ids()?.into_iter().find(|(number, _)| *number == index);
        Ok(id.with_context(|| format!("node {index} is not a member"))?.1)
    }

    /// Drains and removes a node, then waits until the process reports it and continues with the other nodes.
    fn remove(&mut self, index: u16) -> Result<()> {
        let id = self.id_of(index)?;
        self.cli(&["node", "drain", &id, "--wait", "60"])?;
        self.cli(&["node", "remove", &id])?;
        self.wait_for("err", &format!("node-{index} was removed from the cluster and has stopped"))?;
        self.cli(&["status", "--wait", "60"])?;
        ensure!(self.ids()?.iter().all(|(number, _)| *number != index), "the node is still a member");
        self.check_running()
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Runs a command that must fail, and returns its error.
fn cli_error(dev: &DevProcess, args: &[&str]) -> Result<String> {
    match dev.cli(args) {
        Ok(output) => bail!("{args:?} was accepted: {output}"),
        Err(error) => Ok(error.to_string()),
    }
}

fn check_exists(path: &Path) -> Result<()> {
    ensure!(path.exists(), "{} does not exist", path.display());
    Ok(())
}

#[test]
fn prints_sign_in_link_only_for_new_token() -> Result<()> {
    let mut dev = DevProcess::new()?;
    dev.start(NODES)?;
    dev.wait_for("out", "data directory:")?;
    let output = dev.read_output("out");
    let host = format!("shardloom.localhost:{}", dev.ports.first);
    let prefix = format!("sign in: http://{host}/#token=");
    let token = output.lines().find_map(|line| line.strip_prefix(&prefix));
    let token = token.with_context(|| format!("no sign-in link in: {output}"))?;

    // Browsers resolve the link's hostname to loopback, but the system resolver may not.
    let http = HttpClient::new();
    let url = format!("http://127.0.0.1:{}/v1/me", dev.ports.first);
    let reply = http.request("GET", url).header("host", &host).token(token).send()?.ensure_ok()?;
    ensure!(reply.json::<Value>()?["role"] == "admin", "{}", reply.text());
    dev.stop()?;

    dev.start(NODES)?;
    dev.wait_for("out", "node-1/admin.token")?;
    ensure!(!dev.read_output("out").contains(token), "the saved token was printed");
    dev.stop()
}

#[test]
fn all_nodes_are_live_once_started() -> Result<()> {
    // The leader broadcasts liveness periodically, so each start has a different timing.
    for _ in 0..4 {
        let mut dev = DevProcess::new()?;
        dev.start(NODES)?;
        let nodes: Vec<Value> = serde_json::from_str(&dev.cli(&["nodes", "--json"])?)?;
        let live = nodes.iter().filter(|node| node["state"] == "live").count();
        ensure!(live == usize::from(NODES), "{nodes:?}");
    }
    Ok(())
}

#[test]
fn cluster_id_lets_clients_follow_a_restart() -> Result<()> {
    let mut dev = DevProcess::new()?;
    dev.start(NODES)?;
    let status: Value = serde_json::from_str(&dev.cli(&["status", "--json"])?)?;
    ensure!(status["cluster_id"].as_str().is_some_and(|id| id.starts_with("00000000")), "{status}");
    Ok(())
}

#[test]
fn removed_nodes_stay_removed_after_restart() -> Result<()> {
    let mut dev = DevProcess::new()?;
    dev.start(3)?;
    dev.remove(2)?;
    check_exists(&dev.data().join("node-2"))?;
    dev.stop()?;

    dev.start(2)?;
    let output = dev.read_output("err");
    ensure!(output.contains("skipping node-2, which was removed from the cluster"), "{output}");
    // The node that bootstrapped the cluster can be removed too.
    dev.remove(1)?;
    dev.stop()?;

    dev.start(1)?;
    dev.wait_for("out", &format!("dashboard: http://shardloom.localhost:{}/", dev.ports.first + 20))?;
    let last = dev.id_of(3)?;
    for args in [["node", "drain", &last].as_slice(), &["node", "remove", "--force", &last]] {
        let output = cli_error(&dev, args)?;
        ensure!(output.contains("stop its nodes and delete their data"), "{output}");
    }
    dev.cli(&["status", "--wait", "60"])?;
    dev.stop()?;

    // Deleting a node's data frees its slot for a new node.
    std::fs::remove_dir_all(dev.data().join("node-2"))?;
    dev.start(2)?;
    ensure!(dev.ids()?.len() == 2, "{:?}", dev.ids()?);
    dev.stop()
}

#[test]
fn restart_keeps_the_nodes_and_reports_other_flags() -> Result<()> {
    let mut dev = DevProcess::new()?;
    // Each row has the flags of one start, the number of nodes that must run, and the expected notice.
    let starts: [(&[&str], u16, &str); 3] = [
        (&["--nodes", "1", "--shards", "16"], 1, "creating a new cluster"),
        (&["--shards", "32"], 1, "--shards is ignored"),
        (&["--nodes", "2"], 2, "adding node-2"),
    ];
    for (flags, nodes, notice) in starts {
        let mut command = dev.command()?;
        command.arg("dev").args(flags).arg("--data").arg(dev.data());
        dev.run(command, nodes)?;
        dev.wait_for("err", notice)?;
        let error = cli_error(&dev, &["dev", "--data", &dev.data().display().to_string()])?;
        ensure!(error.contains("already running"), "{error}");
        dev.stop()?;
    }
    Ok(())
}

#[test]
fn swapped_or_foreign_node_directory_is_rejected() -> Result<()> {
    let (mut dev, mut foreign) = (DevProcess::new()?, DevProcess::new()?);
    for process in [&mut dev, &mut foreign] {
        process.start(NODES)?;
        process.stop()?;
    }
    let (own, aside) = (dev.data().join("node-2"), dev.file("aside"));
    for (other, cause) in
        [(dev.data().join("node-3"), "original names"), (foreign.data().join("node-2"), "belongs to cluster")]
    {
        let swap = || {
            [(&own, &aside), (&other, &own), (&aside, &other)]
                .into_iter()
                .try_for_each(|(from, to)| std::fs::rename(from, to))
        };
        swap()?;
        let error = cli_error(&dev, &["dev", "--data", &dev.data().display().to_string()])?;
        ensure!(error.contains(cause), "{error}");
        swap()?;
    }
    dev.start(NODES)?;
    dev.stop()
}

#[test]
fn start_completes_an_interrupted_join() -> Result<()> {
    let mut dev = DevProcess::new()?;
    let mut command = dev.command()?;
    command.args(["dev", "--shards", "16", "--nodes", "1", "--data"]).arg(dev.data());
    dev.run(command, 1)?;
    dev.stop()?;

    // A node that has no way to join leaves the same files as one that is stopped before it joins.
    let directory = dev.data().join("node-2");
    let mut node = dev.command()?;
    node.arg("node").arg("--data").arg(&directory);
    for (flag, port) in ["--http", "--peer", "--gossip"].into_iter().zip(dev.ports.first + 10..) {
        node.args([flag, &format!("127.0.0.1:{port}")]);
    }
    let error = String::from_utf8(node.output()?.stderr)?;
    ensure!(error.contains("does not belong to a cluster yet"), "{error}");
    check_exists(&directory.join("gossip.db"))?;

    dev.start(NODES)?;
    ensure!(dev.ids()?.len() == usize::from(NODES), "{:?}", dev.ids()?);
    dev.stop()
}

#[test]
fn temporary_cluster_cleans_up_on_signals() -> Result<()> {
    let mut dev = DevProcess::new()?;
    let temporary = dev.file("tmp");
    std::fs::create_dir(&temporary)?;
    let count_entries = || Ok::<_, std::io::Error>(std::fs::read_dir(&temporary)?.count());
    let home = dev.directory.path().to_owned();
    let started_by = |program: &str, options: &[&str]| -> Result<Command> {
        let mut command = Command::new(program);
        command.args(options).arg(artefacts::binary()?).args(["dev", "--shards", "16", "--nodes", "1"]);
        clean_environment(&mut command, &home);
        command.stdin(Stdio::null()).env("TMPDIR", &temporary);
        Ok(command)
    };
    for signal in ["TERM", "HUP"] {
        // The tests may themselves run under nohup, and children inherit ignored signals.
        dev.run(started_by("env", &["--default-signal=HUP"])?, 1)?;
        ensure!(count_entries()? == 1, "the temporary directory is not in the expected location");
        dev.stop_with(signal)?;
        ensure!(count_entries()? == 0, "files remain after {signal}");
    }
    // Under nohup, the process survives SIGHUP.
    dev.run(started_by("nohup", &[])?, 1)?;
    dev.signal("HUP")?;
    dev.check_running()?;
    dev.stop()
}

#[test]
fn grants_reach_localhost_but_not_nodes() -> Result<()> {
    let mut dev = DevProcess::new()?;
    let mut command = dev.command()?;
    command.args(["dev", "--shards", "16", "--nodes", "1", "--listen", "0.0.0.0"]);
    command.arg("--data").arg(dev.data());
    dev.run(command, 1)?;
    let host = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (host_address, node) = (host.local_addr()?.to_string(), format!("127.0.0.1:{}", dev.ports.first));
    let component = artefacts::guest("web-faulty")?.display().to_string();
    let grants = [&host_address, &node].map(|address| format!("--grant=http:{address}"));
    dev.cli(&["deploy", &component, "--key-from", "path:1", &grants[0], &grants[1]])?;
    std::thread::spawn(move || {
        let (stream, _) = host.accept()?;
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
        (&stream).write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello")
    });
    // Use an address that a node bound only to 127.0.0.1 would not serve.
    let url = format!("http://127.0.0.2:{}/w/web-faulty/fetch", dev.ports.first);
    for (address, expected) in
        [(host_address, "200: hello"), (node, "error: ErrorCode::DestinationIpProhibited")]
    {
        let body =
            HttpClient::new().request("POST", &url).body(format!("http://{address}/healthz")).send()?.text();
        ensure!(body == expected, "{address}: {body}");
    }
    dev.stop()
}
