//! The data directories and ports of the `shardloom dev` nodes.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, anyhow, ensure};
use shardloom::config::{HTTP_PORT, Listen, NodeConfig};

/// A node's shutdown timeout in milliseconds. All nodes stop together, so none can take over shards.
const SHUTDOWN_MS: u64 = 1_000;

/// The distance between the ports of consecutive nodes.
const PORT_STEP: u16 = 10;

/// The parent directory of all nodes, and their ports.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DevHome<'a> {
    data: &'a Path,
    http_port: u16,
}

impl<'a> DevHome<'a> {
    /// Prepares the directory and ports for `nodes` nodes before any of them starts. An existing cluster must
    /// keep its ports, because its nodes look for each other at their old addresses.
    ///
    /// Fails if other ports are requested for an existing cluster, or a port is unavailable.
    pub(super) fn open(
        data: &'a Path,
        requested_port: Option<u16>,
        nodes: u16,
    ) -> anyhow::Result<DevHome<'a>> {
        let file = data.join("http-port");
        let has_cluster = DevHome { data, http_port: 0 }.token_file().exists();
        let http_port = match (requested_port, has_cluster.then(|| read_saved_port(&file)).transpose()?) {
            (requested_port, None) => requested_port.unwrap_or(HTTP_PORT),
            (requested_port, Some(has_cluster)) => {
                ensure!(
                    requested_port.is_none_or(|requested_port| requested_port == has_cluster),
                    "the cluster in {} was created with ports starting at {has_cluster}: omit --http-port, or \
                     start a new cluster in another directory",
                    data.display()
                );
                has_cluster
            }
        };
        let home = DevHome { data, http_port };
        home.check_ports(nodes)?;
        if !has_cluster {
            let save_result = fs::create_dir_all(data).and_then(|()| fs::write(&file, http_port.to_string()));
            save_result.with_context(|| file.display().to_string())?;
        }
        Ok(home)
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
        fs::write(&file, "This node was removed from its cluster.\n")
            .with_context(|| file.display().to_string())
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
    fn check_ports(&self, nodes: u16) -> anyhow::Result<()> {
        let last = u32::from(self.http_port) + u32::from(nodes - 1) * u32::from(PORT_STEP) + 2;
        ensure!(
            last <= u32::from(u16::MAX),
            "--http-port {} is too high: {nodes} node(s) need ports up to {last}, but the highest port is {}",
            self.http_port,
            u16::MAX
        );
        for index in 1..=nodes {
            let Listen { http, peer, gossip, .. } = self.listen(index);
            TcpListener::bind(http).map(drop).map_err(|error| port_error(http, "TCP", &error))?;
            UdpSocket::bind(peer).map(drop).map_err(|error| port_error(peer, "UDP", &error))?;
            UdpSocket::bind(gossip).map(drop).map_err(|error| port_error(gossip, "UDP", &error))?;
        }
        Ok(())
    }
}

/// Returns an existing cluster's port. A cluster that predates the port file uses the default.
fn read_saved_port(file: &Path) -> anyhow::Result<u16> {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(HTTP_PORT),
        Err(error) => return Err(error).with_context(|| file.display().to_string()),
    };
    text.trim().parse().with_context(|| format!("{} does not contain a valid port: {text:?}", file.display()))
}

/// Explains why a port is unavailable, and what to do.
fn port_error(address: SocketAddr, protocol: &str, error: &io::Error) -> anyhow::Error {
    let reason = match error.kind() {
        io::ErrorKind::AddrInUse => "is in use, possibly by another cluster",
        io::ErrorKind::PermissionDenied => "requires elevated privileges",
        _ => "is unavailable",
    };
    anyhow!("{protocol} port {} {reason} ({error}): choose another --http-port", address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns base ports that start three free ports, below the kernel's ephemeral range.
    fn free_ports() -> impl Iterator<Item = u16> {
        let start = 12_000 + std::process::id() % 1_800 * 10;
        let start = u16::try_from(start).unwrap();
        let is_free = |port: &u16| DevHome::open(tempfile::tempdir().unwrap().path(), Some(*port), 1).is_ok();
        (start..32_000).step_by(10).filter(is_free)
    }

    #[test]
    fn nodes_use_default_ports() {
        let listen = |http_port, index| DevHome { data: Path::new("d"), http_port }.listen(index);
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
        let message = DevHome::open(directory.path(), Some(port), 1).unwrap_err().to_string();
        assert!(message.contains("is in use") && message.contains("--http-port"), "{message}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn removal_lasts_until_data_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let home = DevHome { data: directory.path(), http_port: 9080 };
        fs::create_dir(home.directory(2)).unwrap();
        home.mark_removed(2).unwrap();
        assert_eq!([1, 2, 3].map(|index| home.is_removed(index)), [false, true, false]);
        fs::remove_dir_all(home.directory(2)).unwrap();
        assert!(!home.is_removed(2));
    }

    #[test]
    fn out_of_range_ports_are_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let message = DevHome::open(directory.path(), Some(65_530), 3).unwrap_err().to_string();
        assert!(message.contains("too high") && message.contains("65552"), "{message}");
    }

    #[test]
    fn existing_cluster_keeps_its_ports() {
        let directory = tempfile::tempdir().unwrap();
        let mut free = free_ports();
        let port = free.next().unwrap();
        let open = |requested| DevHome::open(directory.path(), requested, 1).map(|home| home.http_port);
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
        assert!(open(Some(other_port)).unwrap_err().to_string().contains("7080"));
    }
}
