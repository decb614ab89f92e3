//! Allocates node addresses that no other test or program is using.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use anyhow::{Context, Result, bail};

use crate::namespaces::Namespaces;

/// A node's default HTTP port. The peer and gossip ports follow it.
const HTTP_PORT: u16 = 7080;
/// A loopback network is reserved by binding this port on its first address.
const RESERVE_PORT: u16 = 7079;
/// The distance between the ports of two nodes on the same address.
const PORT_STEP: u16 = 10;
/// A node's ports on 127.0.0.1 are reserved by binding the unused port at this offset.
const RESERVE_OFFSET: u16 = PORT_STEP - 1;
/// The ports that [`LocalPorts::reserve`] allocates. They are below the kernel's ephemeral range.
const LOCAL_PORTS: Range<u16> = 10_000..12_000;
/// The number of networks tried before giving up.
const TRIES_MAX: u16 = 1000;

/// The three addresses of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// For clients, TCP.
    pub http: SocketAddr,
    /// For nodes, UDP.
    pub peer: SocketAddr,
    /// For gossip, UDP.
    pub gossip: SocketAddr,
}

impl Addresses {
    fn at(ip: Ipv4Addr, port: u16) -> Self {
        let address = |port| SocketAddr::new(IpAddr::V4(ip), port);
        Self { http: address(port), peer: address(port + 1), gossip: address(port + 2) }
    }

    fn are_free(&self) -> bool {
        TcpListener::bind(self.http).is_ok()
            && UdpSocket::bind(self.peer).is_ok()
            && UdpSocket::bind(self.gossip).is_ok()
    }
}

/// The ports of consecutive nodes on 127.0.0.1. No other test gets them until this is dropped, even while
/// their nodes are not running.
pub struct LocalPorts {
    /// The first node's HTTP port.
    pub first: u16,
    _reservations: Vec<UdpSocket>,
}

impl LocalPorts {
    /// Reserves ports for this many nodes, spaced like those of `shardloom dev`.
    pub fn reserve(nodes: u16) -> Result<Self> {
        Self::reserve_in(LOCAL_PORTS, nodes)
    }

    fn reserve_in(range: Range<u16>, nodes: u16) -> Result<Self> {
        let reserve_node = |port| {
            // Probing binds the ports, so only the holder of the reservation may do it.
            let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port + RESERVE_OFFSET)).ok()?;
            Addresses::at(Ipv4Addr::LOCALHOST, port).are_free().then_some(reservation)
        };
        let reserve_from = |first| {
            let reservations = (0..nodes).map(|node| reserve_node(first + node * PORT_STEP));
            Some(Self { first, _reservations: reservations.collect::<Option<_>>()? })
        };
        range
            .step_by(PORT_STEP.into())
            .find_map(reserve_from)
            .context("no free ports were found on 127.0.0.1")
    }
}

/// The addressing scheme of a cluster's nodes.
pub enum Network {
    /// Each node has its own address in 127/8. Tests can run in parallel, and a node's ports stay free across
    /// a restart.
    Loopback {
        /// The network `127.a.b.0`.
        base: [u8; 2],
        /// Keeps other clusters off this network.
        _reserved: UdpSocket,
    },
    /// All nodes share 127.0.0.1 and count up from the default port, as a user would start them.
    Localhost(Vec<LocalPorts>),
    /// Each node has its own network namespace, so that its links can be cut.
    Namespaces(Namespaces),
}

impl Network {
    /// Reserves a loopback network until the result is dropped.
    pub fn loopback() -> Result<Self> {
        let start = std::process::id().wrapping_mul(0x9E37_79B9) >> 12;
        for attempt in 0..u32::from(TRIES_MAX) {
            let pick = start.wrapping_add(attempt).to_le_bytes();
            // Avoid 127.0.x.x, which other programs use.
            let base = [pick[0].max(1), pick[1]];
            let first = SocketAddr::from(([127, base[0], base[1], 1], RESERVE_PORT));
            if let Ok(reserved) = UdpSocket::bind(first) {
                return Ok(Self::Loopback { base, _reserved: reserved });
            }
        }
        bail!("no free loopback network was found")
    }

    /// Uses 127.0.0.1, starting at the default port.
    pub fn localhost() -> Self {
        Self::Localhost(Vec::new())
    }

    /// Creates a network with one namespace per node.
    pub fn namespaces() -> Result<Self> {
        Namespaces::new().map(Self::Namespaces)
    }

    /// Returns the namespaces, for cutting and healing links. Fails for other kinds of network.
    pub fn as_namespaces(&self) -> Result<&Namespaces> {
        match self {
            Self::Namespaces(namespaces) => Some(namespaces),
            _ => None,
        }
        .context("only a network of namespaces can be partitioned")
    }

    /// Returns the prefix of a node's command line.
    pub fn launcher(&self, index: usize) -> Vec<String> {
        self.as_namespaces().map(|namespaces| namespaces.launcher(index)).unwrap_or_default()
    }

    /// Returns the flags that a node needs to listen on this network.
    pub fn flags(&self) -> Vec<String> {
        let public = matches!(self, Self::Namespaces(_));
        // On a non-loopback address, a node rejects plain HTTP by default. These clients are on the same
        // machine.
        public.then(|| "--insecure-http".to_owned()).into_iter().collect()
    }

    /// Allocates the addresses for the node with this zero-based index.
    pub fn addresses(&mut self, index: usize) -> Result<Addresses> {
        match self {
            Self::Loopback { base: [a, b], .. } => {
                let Ok(host) = u8::try_from(index + 1) else { bail!("at most 255 nodes in one network") };
                Ok(Addresses::at(Ipv4Addr::new(127, *a, *b, host), HTTP_PORT))
            }
            Self::Localhost(reserved) => {
                let ports = LocalPorts::reserve_in(HTTP_PORT..LOCAL_PORTS.start, 1)?;
                let addresses = Addresses::at(Ipv4Addr::LOCALHOST, ports.first);
                reserved.push(ports);
                Ok(addresses)
            }
            Self::Namespaces(namespaces) => {
                namespaces.add(index)?;
                Ok(Addresses::at(namespaces.address(index), HTTP_PORT))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_networks_do_not_overlap() {
        let (mut first, mut second) = (Network::loopback().unwrap(), Network::loopback().unwrap());
        let (first, second) = (first.addresses(0).unwrap(), second.addresses(0).unwrap());
        assert_ne!(first.http.ip(), second.http.ip());
        assert!(first.are_free() && second.are_free());
    }

    #[test]
    fn concurrent_reservations_do_not_overlap() {
        let reserve = |nodes| Ok((LocalPorts::reserve(nodes)?, nodes));
        let mut ranges = crate::clients::run_clients((1..=4).cycle().take(16), reserve).unwrap();
        ranges.sort_by_key(|(ports, _)| ports.first);
        for ((ports, nodes), (next, _)) in ranges.iter().zip(&ranges[1..]) {
            assert!(ports.first + nodes * PORT_STEP <= next.first, "{} and {}", ports.first, next.first);
        }
    }

    #[test]
    fn skips_port_in_use() {
        let mut network = Network::localhost();
        let first = network.addresses(0).unwrap();
        let _taken = TcpListener::bind(first.http).unwrap();
        drop(network);
        let second = Network::localhost().addresses(0).unwrap();
        assert_ne!(first.http, second.http);
    }
}
