//! `shardloom dev`: runs a whole cluster in this process, on loopback, for development.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use shardloom::config::{Bootstrap, Join, Listen, LogFormat, NodeConfig, machine};
use shardloom::log;
use shardloom::node::boot;
use shardloom_api::access::{JOIN_TOKEN, NewJoinToken};
use shardloom_api::credentials::Credentials;
use shardloom_api::health::READYZ;
use shardloom_api::nodes::NodeState;
use shardloom_api::status::{STATUS, Status};
use shardloom_api::text::{decode, trim_token};
use shardloom_cli::client::{Client, SHORT_TIMEOUT};
use shardloom_cli::watch::ProjectWatcher;
use shardloom_cli::{Global, descriptors, output, progress};
use shardloom_cluster::ClusterError;
use shardloom_protocol::origin::Origin;
use shardloom_threads::CallRuntime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

use super::dev_home::{DevHome, NODES_MAX};

/// How long the cluster may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The origins of a developer's own web server, such as Vite.
const LOCAL_ORIGINS: [&str; 3] = ["http://localhost:*", "http://127.0.0.1:*", "http://[::1]:*"];

/// Run a local development cluster.
///
/// All nodes run in this process and listen on loopback. Press Ctrl-C or close the terminal to stop them.
///
/// Node 1 serves clients on the HTTP port. It uses the next two port numbers for UDP traffic between nodes.
/// Each additional node adds 10 to the previous node's port numbers. If the HTTP port is not 7080, set
/// `SHARDLOOM_SERVER` to a URL such as `http://127.0.0.1:9080` so that other commands can connect.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom dev
  shardloom dev --nodes 5 --data ./cluster
  shardloom dev --http-port 9080
  shardloom dev --watch greeter")]
pub(super) struct Dev {
    /// Store the cluster's data in this directory instead of a temporary one.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Number of nodes. Defaults to the nodes of the cluster in `--data`, or 3.
    ///
    /// A higher number adds nodes to that cluster, and a lower one leaves its last nodes stopped.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=NODES_MAX.into()))]
    nodes: Option<u16>,
    /// HTTP port of the first node. Defaults to the port saved in `--data`, or 7080.
    ///
    /// Choose a different port to run a second cluster on the same machine.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// Number of shards in a new cluster. Defaults to 1024.
    #[arg(long, value_name = "N")]
    shards: Option<u32>,
    /// Accept plain HTTP on all interfaces. IP must be `0.0.0.0`, or `::` to include IPv6.
    ///
    /// Use this to run in a container or to connect from another device.
    #[arg(long, value_name = "IP", value_parser = parse_wildcard_address)]
    listen: Option<IpAddr>,
    /// Another origin whose web pages may call workloads, such as `https://shop.example`. Can be repeated.
    ///
    /// Pages on `localhost` and on loopback addresses are always allowed, on any port.
    #[arg(long, value_name = "ORIGIN")]
    origin: Vec<Origin>,
    /// Build and deploy this project, and redeploy it when its source changes. DIR defaults to the current
    /// directory.
    #[arg(long, value_name = "DIR", num_args = 0..=1, default_missing_value = ".")]
    watch: Option<PathBuf>,
}

impl Dev {
    pub(super) fn run(self, _global: &Global) -> anyhow::Result<()> {
        let _log = log::start(LogFormat::Text, "warn,openraft=off");
        descriptors::raise_limit();
        machine::disable_huge_pages();
        match &self.data {
            Some(data) => self.run_in(data).map(drop),
            None => {
                let directory = tempfile::Builder::new().prefix("shardloom-dev-").tempdir()?;
                let cluster_id = self.run_in(directory.path())?;
                // Remove the deleted cluster's token, which would only cause confusion.
                Credentials::for_current_user()?.forget(&cluster_id)?;
                Ok(())
            }
        }
    }

    /// Runs the cluster until Ctrl-C, and returns its id.
    fn run_in(&self, data: &Path) -> anyhow::Result<String> {
        // Check the watched directory and the ports before starting anything, so that errors are reported
        // immediately.
        let watch = self.watch.clone().map(ProjectWatcher::new).transpose()?;
        let home = DevHome::open(data, self.http_port, self.nodes)?;
        let mut cluster = DevCluster::new(&home)?;
        let has_saved_token = home.has_cluster();
        self.report_changes(&home);
        let started = self.start(&home, &mut cluster);
        let result = started.and_then(|(status, client)| {
            let shards = status.shards.total;
            if self.shards.is_some_and(|requested| requested != shards) {
                output::print_stderr(format!(
                    "warning: --shards is ignored, because the existing cluster has {shards} shards"
                ));
            }
            // Print only a token that this run generated. A saved one may be the user's own secret.
            let new_token = read_token(&home.token_file()).filter(|_| !has_saved_token);
            let summary =
                self.format_summary(&status, &home, data, cluster.nodes.len(), new_token.as_deref());
            output::print_stdout(summary.trim_end());
            cluster.serve(watch, &client)?;
            Ok(status.cluster_id)
        });
        cluster.stop().and(result)
    }

    /// Reports how this start differs from a plain restart of the cluster in `--data`.
    fn report_changes(&self, home: &DevHome<'_>) {
        let Some(data) = self.data.as_deref().map(Path::display) else { return };
        if !home.has_cluster() {
            output::print_stderr(format!("creating a new cluster in {data}"));
            return;
        }
        for index in (2..=home.nodes).filter(|index| !home.has_data(*index)) {
            output::print_stderr(format!("adding node-{index} to the cluster in {data}"));
        }
        let omitted: Vec<String> =
            home.omitted_members().iter().map(|index| format!("node-{index}")).collect();
        if !omitted.is_empty() {
            output::print_stderr(format!(
                "warning: --nodes {} leaves {} stopped, so the cluster may not become ready: omit --nodes to \
                 start all nodes",
                home.nodes,
                omitted.join(", ")
            ));
        }
    }

    fn start(&self, home: &DevHome<'_>, cluster: &mut DevCluster<'_>) -> anyhow::Result<(Status, Client)> {
        let wait = progress::spinner("starting nodes");
        let token_file = home.token_file();
        let (removed_nodes, remaining): (Vec<u16>, Vec<u16>) =
            (1..=home.nodes).partition(|index| home.is_removed(*index));
        for index in removed_nodes {
            let advice = home.removal_advice(index);
            output::print_stderr(format!(
                "skipping node-{index}, which was removed from the cluster; {advice}"
            ));
        }
        let is_existing = home.has_cluster();
        // Existing nodes find their cluster on their own, and it may need them in order to start. The first
        // node bootstraps it.
        let starts_first = |index: u16| index == 1 || (is_existing && home.has_data(index));
        let (old_nodes, new_nodes): (Vec<u16>, Vec<u16>) =
            remaining.into_iter().partition(|index| starts_first(*index));
        if old_nodes.is_empty() {
            bail!(
                "all of these nodes were removed from the cluster: start a new cluster with another --data \
                 directory"
            );
        }
        for index in old_nodes.iter().copied() {
            let defaults = Bootstrap::default();
            let bootstrap = Bootstrap { shards: self.shards.unwrap_or(defaults.shards), ..defaults };
            let config = NodeConfig { bootstrap: (index == 1).then_some(bootstrap), ..home.config(index) };
            cluster.start(index, self.with_client_access(config));
        }

        let token = cluster.wait("the first node's admin token", |_| Ok(read_token(&token_file)))?;
        let token = token.as_str();
        let server = |index: &u16| format!("http://{}", home.config(*index).http_address());
        let open = |servers: &[String]| Client::open(servers, Some(token.to_owned()), None);
        let client = open(&old_nodes.iter().map(server).collect::<Vec<_>>())?;
        let is_ready = |client: &Client| client.passes_check(&READYZ);
        let node_clients = old_nodes.iter().chain(&new_nodes).map(|index| open(&[server(index)]));
        let node_clients = node_clients.collect::<Result<Vec<_>, _>>()?;
        cluster.unjoined.extend(new_nodes);
        let status = cluster.wait("all nodes and shards to become ready", |cluster| {
            if !cluster.unjoined.is_empty() {
                if is_ready(&client) {
                    self.join_nodes(cluster, &client, &old_nodes)?;
                }
                return Ok(None);
            }
            let running = cluster.nodes.len();
            // Check each node directly, because a member counts as live shortly before it participates.
            // The other nodes learn of its lease shortly afterwards, and until then a deploy would skip it.
            let is_complete = |node: &&Client| is_ready(node) && count_reachable(node) >= running;
            let ready = node_clients.iter().filter(is_complete).count();
            let status = client.read(&STATUS).ok().map(|response| response.value);
            Ok(status.filter(|status| ready >= running && status.shards.all_served()))
        })?;
        wait.finish_and_clear();
        let servers: Vec<String> = status.nodes.iter().map(|node| format!("http://{}", node.http)).collect();
        Credentials::for_current_user()?.save(&status.cluster_id, &servers, token)?;
        Ok((status, client))
    }

    /// Starts each unjoined node with a join token and the addresses of the other `old_nodes`.
    fn join_nodes(
        &self,
        cluster: &mut DevCluster<'_>,
        client: &Client,
        old_nodes: &[u16],
    ) -> anyhow::Result<()> {
        let home = cluster.home;
        let unjoined = std::mem::take(&mut cluster.unjoined);
        let seeds = old_nodes.iter().filter(|index| !unjoined.contains(index));
        let addresses: Vec<String> = seeds.map(|index| home.config(*index).peer_address()).collect();
        for index in unjoined {
            let token =
                client.request(&JOIN_TOKEN, "", &(), &NewJoinToken::default(), SHORT_TIMEOUT)?.value.token;
            let join = Join { addresses: addresses.clone(), token };
            cluster
                .start(index, self.with_client_access(NodeConfig { join: Some(join), ..home.config(index) }));
        }
        Ok(())
    }

    /// Exposes a node to local web pages, and to other machines if `--listen` was given. Commands still reach
    /// it on loopback.
    fn with_client_access(&self, mut config: NodeConfig) -> NodeConfig {
        config.http.origins.extend(LOCAL_ORIGINS.map(str::to_owned));
        config.http.origins.extend(self.origin.iter().map(Origin::to_string));
        if let Some(ip) = self.listen {
            config.advertise.http = Some(config.http_address());
            config.listen.http.set_ip(ip);
            config.listen.insecure_http = true;
        }
        config
    }

    fn format_summary(
        &self,
        status: &Status,
        home: &DevHome<'_>,
        data: &Path,
        nodes: usize,
        new_token: Option<&str>,
    ) -> String {
        let mut text = format!(
            "cluster {} serves {} shards on {nodes} node(s):\n",
            status.cluster_id, status.shards.total
        );
        for node in &status.nodes {
            let note = if node.state == NodeState::Silent { "  (unreachable)" } else { "" };
            text.push_str(&format!("  http://{}  {}  {}{note}\n", node.http, node.id, node.role));
        }
        let first_node = (1..=home.nodes).find(|index| !home.is_removed(*index)).unwrap_or(1);
        let Listen { http, peer, .. } = home.config(first_node).listen;
        let dashboard = format!("http://shardloom.localhost:{}/", http.port());
        text.push_str(&format!("dashboard: {dashboard} or http://{peer}/\n"));
        // The link avoids the admin port, because a node also starts if another program is listening there.
        text.push_str(&match new_token {
            Some(token) => format!("sign in: {dashboard}#token={token}\n"),
            None => format!("sign in with the token in {}\n", home.token_file().display()),
        });
        let label = if self.data.is_some() {
            "data directory:"
        } else {
            "press Ctrl-C to stop the cluster and delete"
        };
        text.push_str(&format!("{label} {}\n", data.display()));
        text
    }
}

fn read_token(file: &Path) -> Option<String> {
    let text = decode(&std::fs::read(file).ok()?).ok()?;
    Some(trim_token(&text)).filter(|token| !token.is_empty())
}

/// Returns the number of members that a node considers reachable, or 0 if it does not respond.
fn count_reachable(node: &Client) -> usize {
    let Ok(status) = node.read(&STATUS) else { return 0 };
    let states = status.value.nodes.iter().map(|member| member.state);
    states.filter(|state| !matches!(state, NodeState::Silent | NodeState::Pending)).count()
}

fn parse_wildcard_address(text: &str) -> Result<IpAddr, &'static str> {
    text.parse().ok().filter(IpAddr::is_unspecified).ok_or("must be 0.0.0.0, or :: to include IPv6")
}

/// Returns whether the process should outlive its terminal, as under `nohup`.
fn ignores_sighup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored_mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored_mask = ignored_mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    // The lowest bit stands for signal 1.
    ignored_mask & 1 << (SignalKind::hangup().as_raw_value() - 1) != 0
}

/// The nodes that run in this process.
struct DevCluster<'a> {
    home: &'a DevHome<'a>,
    runtime: CallRuntime,
    /// Each task returns its node's index.
    nodes: JoinSet<(u16, anyhow::Result<()>)>,
    /// The stopped nodes that need a join token: new ones, and those whose join was interrupted.
    unjoined: Vec<u16>,
    shutdown: CancellationToken,
    interrupted: CancellationToken,
    /// Cancelled by a second interrupt.
    aborted: CancellationToken,
    _listener: JoinSet<()>,
}

impl<'a> DevCluster<'a> {
    fn new(home: &'a DevHome<'a>) -> anyhow::Result<Self> {
        let runtime = boot::runtime(&home.config(1).limits)?;
        let interrupt_token = CancellationToken::new();
        let abort_token = CancellationToken::new();
        let mut listener = JoinSet::new();
        let tokens = [interrupt_token.clone(), abort_token.clone()];
        let listen = async move {
            let Ok(mut terminate) = signal(SignalKind::terminate()) else { return };
            let mut hang_up = (!ignores_sighup()).then(|| signal(SignalKind::hangup()).ok()).flatten();
            for tokens in tokens {
                tokio::select! {
                    result = tokio::signal::ctrl_c() => if result.is_err() { return },
                    _ = terminate.recv() => {}
                    Some(_) = async { hang_up.as_mut()?.recv().await } => {}
                }
                tokens.cancel();
            }
        };
        listener.spawn_on(listen, runtime.handle());
        let (nodes, shutdown) = (JoinSet::new(), CancellationToken::new());
        Ok(Self {
            home,
            runtime,
            nodes,
            unjoined: Vec::new(),
            shutdown,
            interrupted: interrupt_token,
            aborted: abort_token,
            _listener: listener,
        })
    }

    fn start(&mut self, index: u16, config: NodeConfig) {
        let node = boot::run(config, self.shutdown.clone());
        self.nodes.spawn_on(async move { (index, node.await) }, self.runtime.handle());
    }

    /// Polls until `poll` returns a value. Fails if a node exits early or on Ctrl-C.
    fn wait<T>(
        &mut self,
        description: &str,
        mut poll: impl FnMut(&mut Self) -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            self.reap_nodes()?;
            if self.interrupted.is_cancelled() {
                bail!("interrupted before the cluster was up");
            }
            if let Some(value) = poll(self)? {
                return Ok(value);
            }
            if Instant::now() >= deadline {
                bail!(
                    "timed out after {READY_TIMEOUT:?} waiting for {description}; set SHARDLOOM_LOG=info to see the \
                     node logs"
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Lets the nodes serve until interrupted, while watching a directory for changes.
    fn serve(&mut self, mut watch: Option<ProjectWatcher>, client: &Client) -> anyhow::Result<()> {
        while !self.interrupted.is_cancelled() {
            self.reap_nodes()?;
            if let Some(watch) = &mut watch {
                watch.poll(client);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Handles the nodes that have exited.
    fn reap_nodes(&mut self) -> anyhow::Result<()> {
        while let Some(exit) = self.nodes.try_join_next() {
            self.handle_exit(exit)?;
        }
        Ok(())
    }

    /// Handles a node that exited on its own. If it was removed from the cluster, the others keep serving.
    /// If it has not joined yet, it is queued for that. Fails if it exited for another reason or was the last
    /// node.
    fn handle_exit(&mut self, exit: NodeExit) -> anyhow::Result<()> {
        let (index, exit) = exit.context("a node failed")?;
        let error = match exit {
            Ok(()) => bail!("a node stopped unexpectedly"),
            Err(error) if was_removed(&error) => error,
            Err(error) if is_unjoined(&error) && !self.nodes.is_empty() => {
                self.unjoined.push(index);
                return Ok(());
            }
            Err(error) => return Err(error.context("a node failed")),
        };
        self.home.mark_removed(index)?;
        if self.nodes.is_empty() {
            return Err(error.context("the last node stopped"));
        }
        let advice = self.home.removal_advice(index);
        let remaining = self.nodes.len();
        output::print_stderr(format!(
            "node-{index} was removed from the cluster and has stopped; {remaining} node(s) still running; {advice}"
        ));
        Ok(())
    }

    /// Stops all nodes and waits for them, unless interrupted again.
    fn stop(mut self) -> anyhow::Result<()> {
        self.shutdown.cancel();
        output::print_final("shutting down".to_owned());
        self.runtime.block_on(async {
            loop {
                tokio::select! {
                    exit = self.nodes.join_next() => match exit {
                        Some(exit) => match exit? {
                            (index, Err(error)) if was_removed(&error) => self.home.mark_removed(index)?,
                            (_, Err(error)) if is_unjoined(&error) => {}
                            (_, exit) => exit?,
                        },
                        None => return Ok(()),
                    },
                    () = self.aborted.cancelled() => bail!("interrupted a second time: shutdown aborted"),
                }
            }
        })
    }
}

/// A node's index and exit result.
type NodeExit = Result<(u16, anyhow::Result<()>), JoinError>;

/// Returns whether a node exited because it is no longer a member.
fn was_removed(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| matches!(cause.downcast_ref(), Some(ClusterError::Removed { .. })))
}

/// Returns whether a node exited because it has files, but never became a member.
fn is_unjoined(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| matches!(cause.downcast_ref(), Some(ClusterError::NoCluster)))
}
