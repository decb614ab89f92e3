//! `shardloom dev`: runs a whole cluster in this process, on loopback, for development.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;
use shardloom::config::{Bootstrap, Join, Listen, LogFormat, NodeConfig, machine};
use shardloom::log;
use shardloom_api::access::{JOIN_TOKEN, NewJoinToken};
use shardloom_api::credentials::Credentials;
use shardloom_api::health::READYZ;
use shardloom_api::nodes::NodeState;
use shardloom_api::status::{STATUS, Status};
use shardloom_api::text::{decode, trim_token};
use shardloom_cli::client::{Client, SHORT_TIMEOUT};
use shardloom_cli::watch::ProjectWatcher;
use shardloom_cli::{Global, descriptors, output, progress};
use shardloom_protocol::origin::Origin;

use super::dev_cluster::DevCluster;
use super::dev_home::{DevHome, NODES_MAX};
use super::dev_members;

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
    /// Environment to deploy the project to. For a Wrangler project, defaults to `CLOUDFLARE_ENV`.
    #[arg(long, value_name = "NAME", requires = "watch")]
    env: Option<String>,
}

impl Dev {
    pub(super) fn run(self, _global: &Global) -> anyhow::Result<()> {
        let _log = log::start(LogFormat::Text, "warn,openraft=off");
        descriptors::raise_limit();
        machine::disable_huge_pages();
        shardloom_host::retain_compilations();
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
        let watch = self
            .watch
            .clone()
            .map(|directory| ProjectWatcher::new(directory, self.env.clone()))
            .transpose()?;
        let home = DevHome::open(data, self.http_port, self.nodes)?;
        dev_members::check_directories(&home)?;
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
                self.format_summary(&status, &home, data, cluster.running_count(), new_token.as_deref());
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
            let bootstrap =
                Bootstrap { shards: self.shards.unwrap_or(defaults.shards), disposable: true, ..defaults };
            let config = NodeConfig { bootstrap: (index == 1).then_some(bootstrap), ..home.config(index) };
            cluster.start(index, self.with_client_access(config));
        }

        let token = cluster.wait("the first node's admin token", |_| Ok(read_token(&token_file)))?;
        let token = token.as_str();
        let server = |index: &u16| format!("http://{}", home.config(*index).http_address());
        let open = |servers: &[String]| Client::open(servers, Some(token.to_owned()), None);
        let client = open(&old_nodes.iter().map(server).collect::<Vec<_>>())?;
        let is_ready = |client: &Client| client.passes_check(&READYZ);
        let node_clients =
            old_nodes.iter().chain(&new_nodes).map(|index| Ok((*index, open(&[server(index)])?)));
        let node_clients = node_clients.collect::<anyhow::Result<Vec<_>>>()?;
        cluster.unjoined.extend(new_nodes);
        let mut unready_nodes = Vec::new();
        let status = cluster.wait("all nodes and shards to become ready", |cluster| {
            if !cluster.unjoined.is_empty() {
                if is_ready(&client) {
                    self.join_nodes(home, cluster, &client, &old_nodes)?;
                }
                return Ok(None);
            }
            let running = cluster.running_count();
            // Check each node directly, because a member counts as live shortly before it participates.
            // The other nodes learn of its lease shortly afterwards, and until then a deploy would skip it.
            unready_nodes.clear();
            let mut ready = 0;
            for (index, node) in &node_clients {
                if !is_ready(node) {
                    unready_nodes.push(home.directory(*index).display().to_string());
                } else if count_reachable(node) >= running {
                    ready += 1;
                }
            }
            let status = client.read(&STATUS).ok().map(|response| response.value);
            Ok(status.filter(|status| ready >= running && status.shards.all_served()))
        });
        wait.finish_and_clear();
        if status.is_err() && !unready_nodes.is_empty() {
            output::print_stderr(format!("these nodes did not become ready: {}", unready_nodes.join(", ")));
        }
        let status = status?;
        home.save_nodes()?;
        let servers: Vec<String> = status.nodes.iter().map(|node| format!("http://{}", node.http)).collect();
        Credentials::for_current_user()?.save(&status.cluster_id, &servers, token)?;
        Ok((status, client))
    }

    /// Starts each unjoined node with a join token and the addresses of the other `old_nodes`.
    fn join_nodes(
        &self,
        home: &DevHome<'_>,
        cluster: &mut DevCluster<'_>,
        client: &Client,
        old_nodes: &[u16],
    ) -> anyhow::Result<()> {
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
