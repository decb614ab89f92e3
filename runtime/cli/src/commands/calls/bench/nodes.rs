//! The nodes that receive and answer calls, with a connection pool for each.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::outbound::TrustStore;
use ureq::http::Uri;
use ureq::http::uri::Authority;

use super::connection::{ConnectTarget, Connection};

/// How long an unreachable node is skipped, as any client with several addresses would do.
const COOLDOWN: Duration = Duration::from_secs(1);
/// The maximum number of tracked nodes. Further nodes are ignored.
const NODES_MAX: usize = 1_000;

/// A node's ID, if known, and its `host:port`.
pub(super) type NodeAddress = (Option<NodeId>, String);

/// All known nodes, addressed by stable indexes.
pub(super) struct NodePool {
    entries: Vec<NodeEntry>,
    /// The number of initial nodes, which come first and can receive calls for any key. The others were
    /// learned from responses, and only receive calls for keys that they own.
    initial_count: usize,
    trust: Option<TrustStore>,
}

struct NodeEntry {
    id: Option<NodeId>,
    authority: String,
    /// `None` if the node's advertised address is unusable.
    target: Option<ConnectTarget>,
    addresses: Vec<SocketAddr>,
    idle: Vec<Connection>,
    cooldown_until: Option<Instant>,
}

impl NodePool {
    /// Creates a pool of the given nodes, using TLS if `trust` is set. Fails if the list is empty or an
    /// address is unusable.
    pub(super) fn new(addresses: &[NodeAddress], trust: Option<TrustStore>) -> anyhow::Result<NodePool> {
        let mut nodes = NodePool { entries: Vec::new(), initial_count: 0, trust };
        for (id, authority) in addresses {
            let node = nodes.new_entry(*id, authority);
            ensure!(
                node.target.is_some(),
                "cannot use node address {authority:?}; expected a reachable HOST:PORT"
            );
            nodes.entries.push(node);
        }
        nodes.initial_count = nodes.entries.len();
        ensure!(nodes.initial_count > 0, "no nodes to send calls to; check --server");
        Ok(nodes)
    }

    fn new_entry(&self, id: Option<NodeId>, authority: &str) -> NodeEntry {
        let target = target(authority, self.trust.clone());
        // These addresses only serve to recognize the node. Each connection resolves the name again.
        let addresses = match &target {
            Some(target) => (target.host.as_str(), target.port).to_socket_addrs().map(Iterator::collect),
            None => Ok(Vec::new()),
        };
        NodeEntry {
            id,
            authority: authority.to_owned(),
            target,
            addresses: addresses.unwrap_or_default(),
            idle: Vec::new(),
            cooldown_until: None,
        }
    }

    /// Returns the index of the node with this ID.
    pub(super) fn index_of(&self, id: NodeId) -> Option<usize> {
        self.entries.iter().position(|node| node.id == Some(id))
    }

    /// Returns a node's ID, if known, and its address.
    pub(super) fn name(&self, node: usize) -> (Option<NodeId>, &str) {
        self.entries.get(node).map_or((None, ""), |node| (node.id, node.authority.as_str()))
    }

    pub(super) fn target(&self, node: usize) -> Option<&ConnectTarget> {
        self.entries.get(node)?.target.as_ref()
    }

    /// Returns whether a node can receive calls now.
    pub(super) fn is_usable(&self, node: usize, now: Instant) -> bool {
        let node = self.entries.get(node);
        node.is_some_and(|node| {
            node.target.is_some() && node.cooldown_until.is_none_or(|deadline| deadline <= now)
        })
    }

    /// Picks one of the initial nodes, using `pick` to choose an index below a count. Skips nodes in
    /// cooldown, unless all are.
    pub(super) fn pick_any(&self, now: Instant, pick: impl FnOnce(usize) -> usize) -> usize {
        let mut usable = (0..self.initial_count).filter(|node| self.is_usable(*node, now));
        match usable.clone().count() {
            0 => pick(self.initial_count),
            count => usable.nth(pick(count)).unwrap_or_default(),
        }
    }

    /// Returns whether all initial nodes are currently unreachable.
    pub(super) fn all_in_cooldown(&self, now: Instant) -> bool {
        !(0..self.initial_count).any(|node| self.is_usable(node, now))
    }

    /// Puts a node in cooldown and closes its idle connections.
    pub(super) fn mark_unreachable(&mut self, node: usize, now: Instant) {
        if let Some(node) = self.entries.get_mut(node) {
            node.cooldown_until = Some(now + COOLDOWN);
            node.idle.clear();
        }
    }

    /// Returns the index of a node that responded, and adds the node if it is new. `advertised_authority` is
    /// its address for clients.
    pub(super) fn find_or_insert(&mut self, id: NodeId, advertised_authority: &str) -> Option<usize> {
        if let Some(index) = self.index_of(id) {
            return Some(index);
        }
        let address = advertised_authority.parse::<SocketAddr>().ok();
        let is_same_node = |node: &NodeEntry| {
            node.authority == advertised_authority
                || address.is_some_and(|address| node.addresses.contains(&address))
        };
        if let Some(index) = self.entries.iter().position(|node| node.id.is_none() && is_same_node(node)) {
            self.entries.get_mut(index)?.id = Some(id);
            return Some(index);
        }
        if self.entries.len() >= NODES_MAX {
            return None;
        }
        let node = self.new_entry(Some(id), advertised_authority);
        self.entries.push(node);
        Some(self.entries.len() - 1)
    }

    /// Takes the most recently used idle connection, so that few connections are in use at low rates.
    pub(super) fn take_connection(&mut self, node: usize, now: Instant) -> Option<Connection> {
        let idle = &mut self.entries.get_mut(node)?.idle;
        let connection = idle.pop()?;
        if connection.is_reusable(now) {
            return Some(connection);
        }
        // The others have been idle even longer.
        idle.retain(|connection| connection.is_reusable(now));
        idle.pop()
    }

    /// Returns a connection to the pool. The pool's size is bounded by the number of concurrent calls.
    pub(super) fn return_connection(&mut self, node: usize, connection: Connection) {
        if let Some(node) = self.entries.get_mut(node) {
            node.idle.push(connection);
        }
    }
}

/// Returns the `host:port` of a server URL. Fails if the URL is invalid or has a path.
pub(super) fn authority(server: &str) -> anyhow::Result<String> {
    let uri: Uri = server.parse().with_context(|| format!("--server {server}"))?;
    ensure!(uri.path() == "/" || uri.path().is_empty(), "--server {server}: the URL must not have a path");
    let authority = uri.authority().with_context(|| format!("--server {server}: the URL has no host"))?;
    let port = authority.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    Ok(format!("{}:{port}", authority.host()))
}

/// Returns whether an address is usable by anyone other than the node itself.
pub(super) fn is_reachable(authority: &str) -> bool {
    target(authority, None).is_some()
}

/// Parses an address into a connection target. Returns `None` for an address that only the node itself can
/// use.
fn target(authority: &str, trust: Option<TrustStore>) -> Option<ConnectTarget> {
    let authority: Authority = authority.parse().ok()?;
    let host = authority.host().trim_start_matches('[').trim_end_matches(']');
    let is_unspecified = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    let port = authority.port_u16().filter(|_| !is_unspecified && !host.is_empty())?;
    Some(ConnectTarget { host: host.to_owned(), port, trust })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(authorities: &[&str]) -> NodePool {
        let addresses: Vec<_> = authorities.iter().map(|authority| (None, (*authority).to_owned())).collect();
        NodePool::new(&addresses, None).unwrap()
    }

    #[test]
    fn identifies_nodes_by_id_or_address() {
        let mut nodes = nodes(&["localhost:1", "127.0.0.1:2"]);
        assert_eq!(nodes.find_or_insert(NodeId(7), "127.0.0.1:2"), Some(1));
        assert_eq!(nodes.find_or_insert(NodeId(7), "elsewhere:9"), Some(1));
        assert_eq!(nodes.find_or_insert(NodeId(5), "127.0.0.1:1"), Some(0));
        assert_eq!(nodes.find_or_insert(NodeId(6), "127.0.0.1:3"), Some(2));
        assert_eq!(nodes.name(2), (Some(NodeId(6)), "127.0.0.1:3"));
        assert!(nodes.is_usable(2, Instant::now()));
        assert_eq!(nodes.find_or_insert(NodeId(8), "0.0.0.0:4"), Some(3));
        assert!(!nodes.is_usable(3, Instant::now()));
        assert_eq!(nodes.initial_count, 2);
    }

    #[test]
    fn unreachable_node_enters_cooldown() {
        let (mut nodes, now) = (nodes(&["127.0.0.1:1", "127.0.0.1:2"]), Instant::now());
        let pick_both =
            |nodes: &NodePool, now| [0, 1].map(|roll| nodes.pick_any(now, |count| roll.min(count - 1)));
        assert_eq!(pick_both(&nodes, now), [0, 1]);
        nodes.mark_unreachable(0, now);
        assert_eq!(pick_both(&nodes, now), [1, 1]);
        assert!(!nodes.all_in_cooldown(now));
        nodes.mark_unreachable(1, now);
        assert!(nodes.all_in_cooldown(now));
        assert_eq!(pick_both(&nodes, now), [0, 1], "a node must always be chosen");
        assert!(!nodes.all_in_cooldown(now + COOLDOWN));
    }

    #[test]
    fn parses_server_authority() {
        assert_eq!(authority("http://a:1").unwrap(), "a:1");
        assert_eq!(authority("https://a/").unwrap(), "a:443");
        assert_eq!(authority("http://[::1]:7080").unwrap(), "[::1]:7080");
        assert!(authority("http://a:1/x").is_err());
        assert!(NodePool::new(&[(None, "0.0.0.0:1".into())], None).is_err());
        assert!(NodePool::new(&[], None).is_err());
    }
}
