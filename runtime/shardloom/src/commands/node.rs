//! `shardloom node`: runs one node in this process, configured by flags, environment and file. Its
//! subcommands manage cluster members.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use serde::Deserialize;
use shardloom::config::{GOSSIP_PORT, NodeConfig, PEER_PORT, machine};
use shardloom::log;
use shardloom_api::text::{confusable_hint, decode};
use shardloom_cli::members::MemberCommand;
use shardloom_cli::{Global, descriptors};
use shardloom_node::node::boot;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use toml::{Table, Value};

use super::{node_config, node_environment};

/// The log filter if `SHARDLOOM_LOG` is unset. openraft logs an error on every attempt to reach a dead peer,
/// so those are suppressed and we report the peer once.
const LOG_LEVEL: &str = "info,openraft=error,openraft::replication=off,openraft::engine=off";
/// The maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Run a node, or manage cluster members.
///
/// Without a subcommand, runs a node. Flags and environment variables override the configuration file.
#[derive(Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  shardloom node --data d1 --http 127.0.0.1:7080 --peer 127.0.0.1:7081 --gossip 127.0.0.1:7082 --bootstrap
  shardloom node --data d2 --http 127.0.0.1:7090 --peer 127.0.0.1:7091 --gossip 127.0.0.1:7092 \\
      --join 127.0.0.1:7081 --token \"$(shardloom token create)\"
  shardloom node --data d --secret-file secret --expect 3 --find node-1,node-2,node-3
  shardloom node --sample > shardloom.toml
  shardloom node --config shardloom.toml --check
  shardloom node drain 3f09b1c2d4e5f607

Exit codes of a node:
  0   Clean shutdown
  1   Invalid configuration, or the cluster rejected the node
  65  Data on disk is corrupt
  73  The disk is full, including the reserved space
  74  A write or fdatasync failed, so the disk is unreliable
  76  The data on disk or the cluster requires a newer version of shardloom"
)]
pub(super) struct Node {
    #[command(flatten)]
    flags: Box<Flags>,
    /// Validate the configuration without starting the node.
    #[arg(long, help_heading = "Configuration")]
    check: bool,
    /// Print a sample configuration file with every setting and its default.
    #[arg(long, help_heading = "Configuration")]
    sample: bool,
    #[command(subcommand)]
    member: Option<MemberCommand>,
}

impl Node {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self.member {
            Some(member) => member.run(global),
            None if self.sample => global.output().print_bytes(node_config::sample()?.as_bytes()),
            None if self.check => node_config::check(&self.flags.into_config()?, &global.output()),
            None => run_node(self.flags.into_config()?),
        }
    }
}

/// A node's flags and environment variables. They override the configuration file.
#[derive(Args, Default)]
struct Flags {
    /// Data directory.
    #[arg(long, env = "SHARDLOOM_DATA", value_name = "DIR")]
    data: Option<PathBuf>,
    /// Node name, which commands accept in place of the node ID [default: the hostname]
    #[arg(long, env = "SHARDLOOM_NAME", value_name = "NAME")]
    name: Option<String>,
    /// TOML configuration file. It can also have `[limits]` and `[timings]` sections.
    #[arg(long, env = "SHARDLOOM_CONFIG", value_name = "FILE", help_heading = "Configuration")]
    config: Option<PathBuf>,
    /// TCP address for clients [default: 127.0.0.1:7080]
    #[arg(long, env = "SHARDLOOM_HTTP", value_name = "ADDR")]
    http: Option<SocketAddr>,
    /// TCP address for the dashboard. This address does not serve workloads [default: the IP address of
    /// `--http` with the port of `--peer`]
    #[arg(long, env = "SHARDLOOM_ADMIN", value_name = "ADDR")]
    admin: Option<SocketAddr>,
    /// UDP address for QUIC connections between nodes [default: 127.0.0.1:7081]
    #[arg(long, env = "SHARDLOOM_PEER", value_name = "ADDR")]
    peer: Option<SocketAddr>,
    /// UDP address for gossip [default: 127.0.0.1:7082]
    #[arg(long, env = "SHARDLOOM_GOSSIP", value_name = "ADDR")]
    gossip: Option<SocketAddr>,
    #[command(flatten, next_help_heading = "First start")]
    start: StartFlags,
    #[command(flatten, next_help_heading = "First start with discovery (same flags on every node)")]
    find: FindFlags,
    #[command(flatten, next_help_heading = "Placement")]
    placement: PlacementFlags,
    #[command(flatten, next_help_heading = "Networking")]
    addresses: AddressFlags,
    /// OTLP/HTTP collector to send call traces to, such as `http://HOST:4318`.
    #[arg(long, env = "SHARDLOOM_TRACES", value_name = "URL", help_heading = "Logs and traces")]
    traces: Option<String>,
    /// Log format. `SHARDLOOM_LOG` sets the log filter, such as `info` or `shardloom=debug`.
    #[arg(long, env = "SHARDLOOM_LOG_FORMAT", value_name = "FORMAT", help_heading = "Logs and traces")]
    log_format: Option<LogFormatFlag>,
    /// Override any setting in the configuration file, such as `limits.body_bytes_max=1048576`.
    #[arg(
        long,
        env = "SHARDLOOM_SET",
        value_delimiter = ',',
        value_name = "SECTION.NAME=VALUE",
        help_heading = "Configuration"
    )]
    set: Vec<String>,
}

#[derive(Args, Default)]
struct StartFlags {
    /// Create a new cluster, unless the data directory already belongs to one.
    #[arg(long, env = "SHARDLOOM_BOOTSTRAP")]
    bootstrap: bool,
    /// Number of shards in a new cluster. `shardloom pool set default --shards N` adds more later
    /// [default: 1024]
    #[arg(long, value_name = "N")]
    shards: Option<u32>,
    /// Number of replicas of each shard in a new cluster [default: 3]
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Whether a new cluster admits nodes automatically or waits for `shardloom node add` [default: auto]
    #[arg(long, value_name = "POLICY", value_parser = ["auto", "manual"])]
    join_policy: Option<String>,
    /// Join the cluster at these peer addresses. Every DNS record of a hostname is tried.
    #[arg(long, env = "SHARDLOOM_JOIN", value_delimiter = ',', value_name = "ADDR")]
    join: Vec<String>,
    /// Join token from `shardloom token create`, for use with `--join`.
    #[arg(long, env = "SHARDLOOM_JOIN_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    token: Option<String>,
}

/// Discovery of nodes that share a secret. Every machine uses the same flags.
#[derive(Args, Default)]
struct FindFlags {
    /// Where to look for the peer addresses of other nodes: `HOST[:PORT]`, `dns:NAME[:PORT]`, `srv:NAME` or
    /// `lan`.
    #[arg(long, env = "SHARDLOOM_FIND", value_delimiter = ',', value_name = "SEED")]
    find: Vec<String>,
    /// File with the secret that the nodes share. Generate one with `openssl rand -hex 32`.
    #[arg(long, env = "SHARDLOOM_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Number of nodes required to form a cluster. The number must be a majority of the nodes that start
    /// together.
    #[arg(long, env = "SHARDLOOM_EXPECT", value_name = "N")]
    expect: Option<u32>,
}

#[derive(Args, Default)]
struct PlacementFlags {
    /// Failure zone. The replicas of a shard are placed in different zones.
    #[arg(long, env = "SHARDLOOM_ZONE", value_name = "ZONE")]
    zone: Option<String>,
    /// Capacity relative to other nodes [default: 100]
    #[arg(long, env = "SHARDLOOM_CAPACITY", value_name = "N")]
    capacity: Option<u32>,
    /// Label that pools and `deploy --require-label` can require. Labels appear in the node list. Can be
    /// repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
}

#[derive(Args, Default)]
struct AddressFlags {
    /// Address advertised to clients, if different from `--http`.
    #[arg(long, env = "SHARDLOOM_ADVERTISE_HTTP", value_name = "HOST:PORT")]
    advertise_http: Option<String>,
    /// Address advertised to other nodes, if different from `--peer`.
    #[arg(long, env = "SHARDLOOM_ADVERTISE_PEER", value_name = "HOST:PORT")]
    advertise_peer: Option<String>,
    /// Address advertised for gossip, if different from `--gossip`.
    #[arg(long, env = "SHARDLOOM_ADVERTISE_GOSSIP", value_name = "HOST:PORT")]
    advertise_gossip: Option<String>,
    /// PEM file with the certificate chain for HTTPS.
    #[arg(long, env = "SHARDLOOM_HTTP_CERT", value_name = "FILE")]
    http_cert: Option<PathBuf>,
    /// PEM file with the private key for HTTPS.
    #[arg(long, env = "SHARDLOOM_HTTP_KEY", value_name = "FILE")]
    http_key: Option<PathBuf>,
    /// Allow plain HTTP on a non-loopback address.
    #[arg(long, env = "SHARDLOOM_INSECURE_HTTP")]
    insecure_http: bool,
    /// Trust `x-forwarded-*` headers from proxies in this network, such as `10.0.0.0/8`. Components use these
    /// headers to identify the client. Can be repeated.
    #[arg(long, env = "SHARDLOOM_TRUSTED_PROXY", value_name = "NETWORK", value_delimiter = ',')]
    trusted_proxy: Vec<String>,
    /// Origin whose web pages may call workloads, such as `https://shop.example`, or `*` for any. Can be
    /// repeated.
    #[arg(long, env = "SHARDLOOM_ORIGIN", value_name = "ORIGIN", value_delimiter = ',')]
    origin: Vec<String>,
    /// Log every client request with its caller, status and duration.
    #[arg(long, env = "SHARDLOOM_ACCESS_LOG", help_heading = "Logs and traces")]
    access_log: bool,
    /// Public URL of the dashboard, such as `https://admin.example`. Set this if the dashboard is behind a
    /// proxy or has its own hostname.
    #[arg(long, env = "SHARDLOOM_ADMIN_URL", value_name = "URL")]
    admin_url: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum LogFormatFlag {
    Text,
    Json,
}

impl Flags {
    /// Merges the flags over the file, and parses the result as one configuration.
    fn into_config(self) -> anyhow::Result<NodeConfig> {
        node_environment::check()?;
        let mut table = match &self.config {
            Some(path) => read_file(path)?,
            None => Table::new(),
        };
        let uses_discovery = !self.find.find.is_empty() || table.contains_key("find");
        if !self.start.bootstrap && !uses_discovery {
            let flag_presence = [
                ("--shards", self.start.shards.is_some()),
                ("--replicas", self.start.replicas.is_some()),
                ("--join-policy", self.start.join_policy.is_some()),
            ];
            if let Some((flag, _)) = flag_presence.iter().find(|(_, flag_presence)| *flag_presence) {
                bail!(
                    "{flag} can only be set when the cluster is created: use it with --bootstrap or --find"
                );
            }
        }
        self.merge_into(&mut table)?;
        if let Some(find) = table.get("find") {
            for (name, flag) in [
                ("places", "--find SEED (where to look for other nodes)"),
                (
                    "secret_file",
                    "--secret-file FILE (the shared secret; create it with `openssl rand -hex 32 > FILE`)",
                ),
                ("expect", "--expect N (the number of nodes needed to form a cluster)"),
            ] {
                if find.get(name).is_none() {
                    bail!("--find, --secret-file and --expect must be used together: missing {flag}");
                }
            }
            // Listen on all interfaces by default, so that the other nodes can connect from anywhere.
            for (name, port) in [("peer", PEER_PORT), ("gossip", GOSSIP_PORT)] {
                let is_set = table.get("listen").is_some_and(|listen| listen.get(name).is_some());
                if !is_set {
                    put(&mut table, &format!("listen.{name}"), format!("0.0.0.0:{port}").into())?;
                }
            }
        }
        if table.get("data").and_then(Value::as_str).is_none_or(|data| data.trim().is_empty()) {
            if let Some((section, _)) = table.iter().find(|(_, inner)| inner.get("data").is_some()) {
                bail!("`data` is inside the [{section}] section: move it above all sections");
            }
            bail!("missing --data DIR: the node needs a directory for its identity and logs");
        }
        let source =
            self.config.as_ref().map_or("invalid configuration".into(), |path| path.display().to_string());
        let config = NodeConfig::deserialize(Value::Table(table)).context(source)?;
        config.validate()?;
        Ok(config)
    }

    fn merge_into(&self, table: &mut Table) -> anyhow::Result<()> {
        let path = |path: &PathBuf| path.display().to_string();
        let mut put = |setting_path: &str, value: Option<Value>| {
            value.map_or(Ok(()), |value| put(table, setting_path, value))
        };
        put("data", self.data.as_ref().map(path).map(Value::from))?;
        put("name", self.name.clone().map(Value::from))?;
        put("listen.http", self.http.map(|address| address.to_string().into()))?;
        put("listen.admin", self.admin.map(|address| address.to_string().into()))?;
        put("listen.peer", self.peer.map(|address| address.to_string().into()))?;
        put("listen.gossip", self.gossip.map(|address| address.to_string().into()))?;

        let start = &self.start;
        put("bootstrap", start.bootstrap.then(|| Table::new().into()))?;
        let cluster = if start.bootstrap { "bootstrap" } else { "find.cluster" };
        put(&format!("{cluster}.shards"), start.shards.map(|count| i64::from(count).into()))?;
        put(&format!("{cluster}.replicas"), start.replicas.map(|count| i64::from(count).into()))?;
        put(&format!("{cluster}.join_policy"), start.join_policy.clone().map(Value::from))?;
        let join: Vec<Value> =
            start.join.iter().filter(|entry| !entry.trim().is_empty()).cloned().map(Value::from).collect();
        if !join.is_empty() {
            // A restarting node needs no token, so the same command line starts it again.
            put("join.addresses", Some(join.into()))?;
            put("join.token", Some(start.token.clone().unwrap_or_default().into()))?;
        }

        let seeds: Vec<Value> = self
            .find
            .find
            .iter()
            .filter(|entry| !entry.trim().is_empty())
            .cloned()
            .map(Value::from)
            .collect();
        put("find.places", (!seeds.is_empty()).then(|| seeds.into()))?;
        put("find.secret_file", self.find.secret_file.as_ref().map(path).map(Value::from))?;
        put("find.expect", self.find.expect.map(|count| i64::from(count).into()))?;

        let placement = &self.placement;
        put("placement.zone", placement.zone.clone().map(Value::from))?;
        put("placement.capacity", placement.capacity.map(|capacity| i64::from(capacity).into()))?;
        for label in &placement.label {
            let (key, value) = label.split_once('=').context("invalid --label: expected KEY=VALUE")?;
            let mut labels = Table::new();
            labels.insert(key.to_owned(), value.into());
            put("placement.labels", Some(labels.into()))?;
        }

        let addresses = &self.addresses;
        put("advertise.http", addresses.advertise_http.clone().map(Value::from))?;
        put("advertise.peer", addresses.advertise_peer.clone().map(Value::from))?;
        put("advertise.gossip", addresses.advertise_gossip.clone().map(Value::from))?;
        put("listen.http_cert", addresses.http_cert.as_ref().map(path).map(Value::from))?;
        put("listen.http_key", addresses.http_key.as_ref().map(path).map(Value::from))?;
        put("listen.insecure_http", addresses.insecure_http.then(|| true.into()))?;

        let list = |items: &[String]| {
            let items: Vec<Value> = items.iter().cloned().map(Value::from).collect();
            (!items.is_empty()).then(|| Value::from(items))
        };
        put("http.trusted_proxies", list(&addresses.trusted_proxy))?;
        put("http.origins", list(&addresses.origin))?;
        put("http.access_log", addresses.access_log.then(|| true.into()))?;
        put("http.admin_url", addresses.admin_url.clone().map(Value::from))?;

        put("traces.collector", self.traces.clone().map(Value::from))?;
        let format = self.log_format.map(|format| match format {
            LogFormatFlag::Text => "text",
            LogFormatFlag::Json => "json",
        });
        put("log_format", format.map(Value::from))?;
        for setting in node_environment::settings().iter().chain(&self.set) {
            let (setting_path, value) =
                setting.split_once('=').context("invalid --set: expected SECTION.NAME=VALUE")?;
            // Anything that is not a TOML value, such as an unquoted word, is treated as a string.
            let value = value.parse::<Value>().unwrap_or_else(|_| Value::from(value));
            put(setting_path.trim(), Some(value))?;
        }
        Ok(())
    }
}

/// Sets a value at a dotted path. Tables are merged, and other values are replaced.
fn put(table: &mut Table, setting_path: &str, value: Value) -> anyhow::Result<()> {
    match setting_path.split_once('.') {
        Some((section, rest)) => {
            let inner = table.entry(section).or_insert_with(|| Table::new().into());
            let inner = inner.as_table_mut().with_context(|| format!("{section} is not a section"))?;
            put(inner, rest, value)
        }
        None => {
            match (table.get_mut(setting_path), value) {
                (Some(Value::Table(old)), Value::Table(new)) => old.extend(new),
                (_, value) => drop(table.insert(setting_path.to_owned(), value)),
            }
            Ok(())
        }
    }
}

pub(super) fn read_file(path: &Path) -> anyhow::Result<Table> {
    let display_path = || path.display().to_string();
    let bytes = std::fs::metadata(path).with_context(display_path)?.len();
    if bytes > FILE_BYTES_MAX {
        bail!("{} is too large for a configuration file ({bytes} bytes)", path.display());
    }
    let text = decode(&std::fs::read(path).with_context(display_path)?).with_context(display_path)?;
    text.parse().with_context(|| format!("{}{}", path.display(), confusable_hint(&text)))
}

/// How long to wait for threads to exit after the node has stopped. Their remaining work no longer matters.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a node in this process until it exits or receives a signal.
fn run_node(config: NodeConfig) -> anyhow::Result<()> {
    let _log = log::start(config.log_format, LOG_LEVEL);
    descriptors::raise_limit();
    machine::disable_huge_pages();
    let runtime = boot::runtime(&config.limits)?;
    let result = runtime.block_on(async {
        let shutdown = CancellationToken::new();
        let mut node = boot::run(config, shutdown.clone());
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        // Rotation hooks send SIGHUP. The node ignores it, because it reloads certificates by itself.
        let _hangup = signal(SignalKind::hangup())?;
        loop {
            tokio::select! {
                result = &mut node => return result,
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            if shutdown.is_cancelled() {
                bail!("interrupted a second time: exiting without handing over shards");
            }
            shutdown.cancel();
        }
    });
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    result
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use shardloom::config::{Bootstrap, JoinPolicy, LogFormat};

    use super::*;

    #[derive(clap::Parser)]
    struct TestCli {
        #[command(flatten)]
        flags: Flags,
    }

    fn config(line: &str) -> anyhow::Result<NodeConfig> {
        let args = std::iter::once("node").chain(line.split(' '));
        <TestCli as clap::Parser>::try_parse_from(args)?.flags.into_config()
    }

    #[test]
    fn flags_alone_are_sufficient() {
        let config = config(
            "--data d --http 127.0.0.1:1 --bootstrap --shards 16 --join-policy manual --capacity 7 \
             --label disk=nvme --label rack=4 --log-format json",
        )
        .unwrap();
        assert_eq!(config.listen.http.port(), 1);
        let bootstrap =
            Bootstrap { shards: 16, replicas: 3, join_policy: JoinPolicy::Manual, disposable: false };
        assert_eq!(config.bootstrap, Some(bootstrap));
        assert_eq!((config.placement.capacity, config.placement.labels.len()), (7, 2));
        assert_eq!(config.log_format, LogFormat::Json);
    }

    #[test]
    fn flags_override_file() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        writeln!(
            file,
            "data = 'from-file'\n[placement]\nzone = 'a'\ncapacity = 5\n[limits]\nkey_bytes_max = 9"
        )
        .unwrap();
        let path = file.path().display();
        let config = config(&format!("--config {path} --capacity 6 --set timings.lease_ms=2000")).unwrap();
        assert_eq!(config.data, Path::new("from-file"));
        assert_eq!((config.placement.zone.as_str(), config.placement.capacity), ("a", 6));
        assert_eq!((config.limits.key_bytes_max, config.timings.lease_ms), (9, 2000));
    }

    #[test]
    fn join_accepts_several_hostnames() {
        let config = config("--data d --join a.example:7081,b.example:7081 --token t").unwrap();
        let join = config.join.unwrap();
        assert_eq!(join.addresses, ["a.example:7081", "b.example:7081"]);
        assert_eq!(join.token, "t");
    }

    #[test]
    fn discovery_listens_on_all_interfaces() {
        let line = "--data d --secret-file s --expect 3 --find node-1,dns:nodes.example:9 --shards 16";
        let config = config(line).unwrap();
        let find = config.find.unwrap();
        assert_eq!((find.places.len(), find.expect, find.cluster.shards), (2, 3, 16));
        assert_eq!(config.listen.peer.to_string(), "0.0.0.0:7081");
        assert!(config.listen.http.ip().is_loopback());
        let explicit =
            self::config("--data d --secret-file s --expect 1 --find a --peer 127.0.0.1:9").unwrap();
        assert_eq!(explicit.listen.peer.to_string(), "127.0.0.1:9");
    }

    #[test]
    fn errors_name_the_mistake() {
        let error = |line: &str| format!("{:#}", config(line).unwrap_err());
        assert!(error("--http 127.0.0.1:1").contains("--data"));
        assert!(error("--data d --shards 5").contains("--bootstrap"));
        assert!(error("--data d --set limits.body=1").contains("body"));
        assert!(error("--data d --find a --expect 3").contains("missing --secret-file"));
        assert!(error("--data d --find a --secret-file s").contains("missing --expect"));
        assert!(error("--data d --expect 3").contains("missing --find"));
        assert!(error("--data d --find a: --secret-file s --expect 3").contains("invalid port"));
        assert!(error("--data d --find a --secret-file s --expect 3 --bootstrap").contains("--find"));
        assert!(error("--data d --http 0.0.0.0:1").contains("--insecure-http"));
        assert!(error("--data d --config /nonexistent.toml").contains("/nonexistent.toml"));
    }
}
