//! The data directories and ports of the `shardloom dev` nodes.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, anyhow, bail, ensure};
use shardloom::config::{HTTP_PORT, Listen, NodeConfig};

/// A node's shutdown timeout in milliseconds. All nodes stop together, so none can take over shards.
const SHUTDOWN_MS: u64 = 1_000;

/// The distance between the ports of consecutive nodes.
const PORT_STEP: u16 = 10;

/// The default number of nodes, which is the smallest that survives the loss of one.
const NODES_DEFAULT: u16 = 3;

/// The maximum number of nodes. Each needs its own ports, sockets and logs.
pub(super) const NODES_MAX: u16 = 64;

/// The files in which a cluster's first port, its number of nodes and its members' indexes are saved.
const PORT_FILE: &str = "http-port";
const NODES_FILE: &str = "node-count";
const MEMBERS_FILE: &str = "member-nodes";

/// The parent directory of all nodes, and their ports.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DevHome<'a> {
    data: &'a Path,
    http_port: u16,
    /// The number of nodes to start, including removed ones, which are skipped.
    pub(super) nodes: u16,
}

impl<'a> DevHome<'a> {
    /// Prepares the directory and ports before any node starts. An existing cluster must keep its ports,
    /// because its nodes look for each other at their old addresses. By default it also keeps its nodes,
    /// because its shards need their replicas.
    ///
    /// Writes nothing and fails if `data` is the wrong path or lacks a member's files, if other ports are
    /// requested for an existing cluster, or if a port is unavailable.
    pub(super) fn open(
        data: &'a Path,
        requested_port: Option<u16>,
        requested_nodes: Option<u16>,
    ) -> anyhow::Result<DevHome<'a>> {
        ensure!(data.is_dir() || !data.exists(), "--data {} is not a directory", data.display());
        let mut home = DevHome {
            data,
            http_port: requested_port.unwrap_or(HTTP_PORT),
            nodes: requested_nodes.unwrap_or(NODES_DEFAULT),
        };
        if home.has_cluster() {
            home.http_port = read_saved_port(&data.join(PORT_FILE))?.unwrap_or(home.http_port);
            ensure!(
                requested_port.is_none_or(|port| port == home.http_port),
                "the cluster in {} was created with ports starting at {}: omit --http-port, or start a new \
                 cluster in another directory",
                data.display(),
                home.http_port
            );
            home.nodes = requested_nodes.unwrap_or_else(|| home.existing_node_count());
            home.check_member_directories()?;
        } else if let Some(index) = home.members().next() {
            bail!(
                "{} is missing, but {} belongs to an existing cluster: restore node-1 with that file, or start a \
                 new cluster in another directory",
                home.token_file().display(),
                home.directory(index).display()
            );
        } else {
            ensure!(
                !is_node_directory(data),
                "{} is the data directory of one node: pass the directory that contains node-1, or start \
                 this node with `shardloom node`",
                data.display()
            );
        }
        home.check_ports()?;
        if !home.has_cluster() {
            home.save_new_cluster()?;
        }
        Ok(home)
    }

    fn save_new_cluster(&self) -> anyhow::Result<()> {
        self.save(PORT_FILE, &self.http_port.to_string())?;
        // The user may have deleted the nodes of an earlier cluster.
        self.save(MEMBERS_FILE, "")?;
        self.save_nodes()
    }

    /// Fails if a member's directory is missing. A new node would take its place, and could take its shards,
    /// so that restoring the directory would not restore the cluster.
    fn check_member_directories(&self) -> anyhow::Result<()> {
        let missing: Vec<String> = self
            .saved_members()
            .range(..=self.nodes)
            .map(|index| self.directory(*index))
            .filter(|directory| !directory.exists())
            .map(|directory| directory.display().to_string())
            .collect();
        ensure!(
            missing.is_empty(),
            "the data of a member is missing: restore {}. If a node's data is lost, create an empty directory \
             in its place to start a new node",
            missing.join(" and ")
        );
        Ok(())
    }

    /// Records the number of nodes and the members. For an existing cluster, call this after it has started.
    pub(super) fn save_nodes(&self) -> anyhow::Result<()> {
        self.save(NODES_FILE, &self.nodes.to_string())?;
        self.save_members()
    }

    fn save_members(&self) -> anyhow::Result<()> {
        let mut members = self.saved_members();
        members.extend(self.members());
        members.retain(|index| !self.is_removed(*index));
        self.save(MEMBERS_FILE, &members.iter().map(u16::to_string).collect::<Vec<_>>().join(" "))
    }

    fn save(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let file = self.data.join(name);
        let result = fs::create_dir_all(self.data).and_then(|()| write_atomically(&file, text));
        result.with_context(|| file.display().to_string())
    }

    /// Reads node indexes or a node count. A directory from 0.1.0 has neither file.
    fn read_numbers(&self, name: &str) -> BTreeSet<u16> {
        let text = fs::read_to_string(self.data.join(name)).unwrap_or_default();
        let numbers = text.split_whitespace().filter_map(|word| word.parse().ok());
        numbers.filter(|number| (1..=NODES_MAX).contains(number)).collect()
    }

    fn saved_members(&self) -> BTreeSet<u16> {
        self.read_numbers(MEMBERS_FILE)
    }

    /// Returns the node count of the last successful start, or more if that would omit members.
    fn existing_node_count(&self) -> u16 {
        let saved = self.read_numbers(NODES_FILE).pop_first().unwrap_or(NODES_DEFAULT);
        self.members().chain(self.saved_members()).fold(saved, u16::max)
    }

    /// Returns the nodes that have data and were not removed.
    pub(super) fn members(&self) -> impl Iterator<Item = u16> {
        (1..=NODES_MAX).filter(|index| self.has_data(*index) && !self.is_removed(*index))
    }

    /// Returns the members that a smaller `--nodes` leaves stopped.
    pub(super) fn omitted_members(&self) -> Vec<u16> {
        self.members().filter(|index| *index > self.nodes).collect()
    }

    pub(super) fn has_cluster(&self) -> bool {
        self.token_file().exists()
    }

    /// Returns whether a node has run before.
    pub(super) fn has_data(&self, index: u16) -> bool {
        is_node_directory(&self.directory(index))
    }

    /// Returns a node's data directory. Indexes start at 1.
    pub(super) fn directory(&self, index: u16) -> PathBuf {
        self.data.join(format!("node-{index}"))
    }

    /// Returns the file in which the bootstrapping node saves the admin token.
    pub(super) fn token_file(&self) -> PathBuf {
        self.directory(1).join("admin.token")
    }

    /// Returns whether a node was removed from the cluster, which makes its data useless.
    pub(super) fn is_removed(&self, index: u16) -> bool {
        self.removed_file(index).exists()
    }

    /// Records that a node was removed from the cluster, until its data is deleted.
    pub(super) fn mark_removed(&self, index: u16) -> anyhow::Result<()> {
        let file = self.removed_file(index);
        write_atomically(&file, "This node was removed from its cluster.\n")
            .with_context(|| file.display().to_string())?;
        self.save_members()
    }

    /// Returns advice on what to do about a removed node.
    pub(super) fn removal_advice(&self, index: u16) -> String {
        match index {
            // The other nodes may need the admin token in its directory.
            1 => format!("keep {}, which holds the cluster's admin token", self.directory(index).display()),
            _ => format!("delete {} to replace it with a new node", self.directory(index).display()),
        }
    }

    /// Returns the marker file, which is in the node's own directory so that it is deleted with the data.
    fn removed_file(&self, index: u16) -> PathBuf {
        self.directory(index).join("removed")
    }

    /// Returns a node's configuration.
    pub(super) fn config(&self, index: u16) -> NodeConfig {
        let mut config = NodeConfig::new(self.directory(index));
        config.name = Some(format!("node-{index}"));
        config.listen = self.listen(index);
        config.timings.shutdown_ms = SHUTDOWN_MS;
        config.timings.drain_ms = 0;
        config.http.loopback_grants = true;
        config.http.open_by_default = true;
        config
    }

    /// Returns a node's three consecutive ports. Each node's ports are `PORT_STEP` above the previous node's.
    fn listen(&self, index: u16) -> Listen {
        let first = self.http_port + (index - 1) * PORT_STEP;
        let address = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Listen {
            http: address(first),
            peer: address(first + 1),
            gossip: address(first + 2),
            ..Listen::default()
        }
    }

    /// Checks that all ports are available. A node would detect a conflict too, but only after the others
    /// have started.
    fn check_ports(&self) -> anyhow::Result<()> {
        let nodes = self.nodes;
        let last = u32::from(self.http_port) + u32::from(nodes - 1) * u32::from(PORT_STEP) + 2;
        ensure!(
            last <= u32::from(u16::MAX),
            "--http-port {} is too high: {nodes} node(s) need ports up to {last}, but the highest port is {}",
            self.http_port,
            u16::MAX
        );
        for index in 1..=nodes {
            let Listen { http, peer, gossip, .. } = self.listen(index);
            TcpListener::bind(http).map(drop).map_err(|error| self.port_error(http, "TCP", &error))?;
            UdpSocket::bind(peer).map(drop).map_err(|error| self.port_error(peer, "UDP", &error))?;
            UdpSocket::bind(gossip).map(drop).map_err(|error| self.port_error(gossip, "UDP", &error))?;
        }
        Ok(())
    }

    /// Explains why a port is unavailable, and what to do.
    fn port_error(&self, address: SocketAddr, protocol: &str, error: &io::Error) -> anyhow::Error {
        let reason = match error.kind() {
            io::ErrorKind::AddrInUse => "is in use, possibly by another cluster",
            io::ErrorKind::PermissionDenied => "requires elevated privileges",
            _ => "is unavailable",
        };
        let advice = if self.has_cluster() {
            format!(
                "the cluster in {} needs this port, so check whether it is already running",
                self.data.display()
            )
        } else {
            "choose another --http-port".to_owned()
        };
        anyhow!("{protocol} port {} {reason} ({error}): {advice}", address.port())
    }
}

/// Replaces a file so that a crash leaves its old or its new text.
fn write_atomically(file: &Path, text: &str) -> io::Result<()> {
    let staged_path = file.with_extension("new");
    let mut staged = fs::File::create(&staged_path)?;
    staged.write_all(text.as_bytes())?;
    staged.sync_all()?;
    fs::rename(&staged_path, file)?;
    file.parent().map_or(Ok(()), |directory| fs::File::open(directory)?.sync_all())
}

fn is_node_directory(directory: &Path) -> bool {
    directory.join("gossip.db").exists()
}

/// Returns an existing cluster's port, unless the file was lost or the cluster predates it.
fn read_saved_port(file: &Path) -> anyhow::Result<Option<u16>> {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| file.display().to_string()),
    };
    let port = text.trim().parse().map(Some);
    port.with_context(|| format!("{} does not contain a valid port: {text:?}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns base ports that start three free ports, below the kernel's ephemeral range.
    fn free_ports() -> impl Iterator<Item = u16> {
        let start = 12_000 + std::process::id() % 1_800 * 10;
        let start = u16::try_from(start).unwrap();
        let is_free =
            |port: &u16| DevHome::open(tempfile::tempdir().unwrap().path(), Some(*port), Some(1)).is_ok();
        (start..32_000).step_by(10).filter(is_free)
    }

    #[test]
    fn nodes_use_default_ports() {
        let listen = |http_port, index| DevHome { data: Path::new("d"), http_port, nodes: 3 }.listen(index);
        assert_eq!(listen(HTTP_PORT, 1), Listen::default());
        let Listen { http, peer, gossip, .. } = listen(9080, 3);
        assert_eq!([http, peer, gossip].map(|address| address.port()), [9100, 9101, 9102]);
    }

    #[test]
    fn port_in_use_fails_before_writing() {
        let directory = tempfile::tempdir().unwrap();
        let blocking_socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        // This makes the bound port the first node's peer port. If its HTTP port is in use too, that one is
        // reported.
        let port = blocking_socket.local_addr().unwrap().port() - 1;
        let message = DevHome::open(directory.path(), Some(port), Some(1)).unwrap_err().to_string();
        assert!(message.contains("is in use") && message.contains("--http-port"), "{message}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn removal_lasts_until_data_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let home = DevHome { data: directory.path(), http_port: 9080, nodes: 3 };
        fs::create_dir(home.directory(2)).unwrap();
        home.mark_removed(2).unwrap();
        assert_eq!([1, 2, 3].map(|index| home.is_removed(index)), [false, true, false]);
        fs::remove_dir_all(home.directory(2)).unwrap();
        assert!(!home.is_removed(2));
    }

    #[test]
    fn marker_file_is_never_changed_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let home = DevHome { data: directory.path(), http_port: 9080, nodes: 3 };
        home.save(MEMBERS_FILE, "1 2").unwrap();
        let old_file = fs::File::open(directory.path().join(MEMBERS_FILE)).unwrap();
        home.save(MEMBERS_FILE, "1 2 3").unwrap();
        assert_eq!(io::read_to_string(old_file).unwrap(), "1 2");
        assert_eq!(home.saved_members().len(), 3);
    }

    #[test]
    fn out_of_range_ports_are_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let message = DevHome::open(directory.path(), Some(65_530), None).unwrap_err().to_string();
        assert!(message.contains("too high") && message.contains("65552"), "{message}");
    }

    #[test]
    fn existing_cluster_keeps_its_ports() {
        let directory = tempfile::tempdir().unwrap();
        let mut free = free_ports();
        let port = free.next().unwrap();
        let open = |requested| DevHome::open(directory.path(), requested, Some(1)).map(|home| home.http_port);
        assert_eq!(open(Some(port)).unwrap(), port);
        // No node has started yet, so the ports can still change.
        let other_port = free.next().unwrap();
        assert_eq!(open(Some(other_port)).unwrap(), other_port);
        fs::create_dir(directory.path().join("node-1")).unwrap();
        fs::write(directory.path().join("node-1/admin.token"), "token").unwrap();
        assert_eq!(open(None).unwrap(), other_port);
        assert_eq!(open(Some(other_port)).unwrap(), other_port);
        let message = open(Some(other_port - 1)).unwrap_err().to_string();
        assert!(message.contains(&format!("starting at {other_port}:")), "{message}");
        fs::remove_file(directory.path().join("http-port")).unwrap();
        assert_eq!(open(Some(other_port)).unwrap(), other_port);
    }

    /// Writes the files that the nodes of a first start would create.
    fn create_nodes(home: &DevHome<'_>) {
        for index in 1..=home.nodes {
            fs::create_dir_all(home.directory(index).join("gossip.db")).unwrap();
        }
        fs::write(home.token_file(), "token").unwrap();
    }

    #[test]
    fn default_node_count_covers_every_member() {
        for first in 1..=6 {
            for second in 1..=6 {
                let directory = tempfile::tempdir().unwrap();
                let start = |nodes| {
                    let home = DevHome { data: directory.path(), http_port: HTTP_PORT, nodes };
                    home.save_nodes().unwrap();
                    create_nodes(&home);
                    home
                };
                assert_eq!(start(first).existing_node_count(), first);
                let home = start(second);
                assert_eq!(home.omitted_members(), Vec::from_iter(second + 1..=first));
                assert_eq!(home.existing_node_count(), first.max(second));

                for damaged in ["", "0", "65"] {
                    fs::write(directory.path().join(NODES_FILE), damaged).unwrap();
                    assert_eq!(home.existing_node_count(), first.max(second).max(NODES_DEFAULT));
                }

                home.save_nodes().unwrap();
                home.omitted_members().into_iter().for_each(|index| home.mark_removed(index).unwrap());
                // A removed node is replaced once its data is deleted.
                home.mark_removed(second).unwrap();
                fs::remove_dir_all(home.directory(second)).unwrap();
                assert_eq!(home.existing_node_count(), second);
                home.check_member_directories().unwrap();
            }
        }
    }

    #[test]
    fn wrong_or_incomplete_directory_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let home = DevHome { data: directory.path(), http_port: HTTP_PORT, nodes: 2 };
        create_nodes(&home);
        let error = |data: PathBuf| DevHome::open(&data, None, None).unwrap_err().to_string();
        assert!(error(home.token_file()).contains("is not a directory"));
        assert!(error(home.directory(1)).contains("is the data directory of one node"));

        fs::remove_dir_all(home.directory(1)).unwrap();
        assert!(error(directory.path().to_owned()).contains("node-1/admin.token is missing"));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn missing_member_is_replaced_only_on_request() {
        let directory = tempfile::tempdir().unwrap();
        let home = DevHome { data: directory.path(), http_port: HTTP_PORT, nodes: 4 };
        create_nodes(&home);
        home.save_nodes().unwrap();
        for index in 2..=home.nodes {
            fs::remove_dir_all(home.directory(index)).unwrap();
            let error = DevHome::open(directory.path(), None, None).unwrap_err().to_string();
            assert!(error.contains(&format!("restore {}.", home.directory(index).display())), "{error}");
            fs::create_dir(home.directory(index)).unwrap();
            home.check_member_directories().unwrap();
        }

        (1..=home.nodes).for_each(|index| fs::remove_dir_all(home.directory(index)).unwrap());
        let new_home = DevHome { nodes: 1, ..home };
        new_home.save_new_cluster().unwrap();
        assert_eq!(new_home.existing_node_count(), 1);
    }
}
