//! A network that can be partitioned. Each node has its own namespace, attached to one bridge.
//!
//! ```text
//! this program ── bridge 10.a.b.254 ──┬── veth ── namespace of node 1, 10.a.b.1
//!                                     ├── veth ── namespace of node 2, 10.a.b.2
//!                                     └── ...
//! ```
//!
//! DNS queries go to the bridge's address, where a test can answer them. See
//! [`ExternalServers`](crate::external::ExternalServers).
//!
//! A cut is a packet filter rule in the receiver's namespace. It applies to one direction only, and the
//! sender does not notice it. Clients are on the bridge, so cuts between nodes do not affect them.

use std::fmt::Write;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, bail, ensure};

use crate::orphans;
use crate::tool::{run, run_with_input};

/// Test networks are allocated from 10.SECOND_OCTET.0.0/16.
const SECOND_OCTET: u8 = 213;
/// The host part of the bridge's address.
const BRIDGE_HOST: u8 = 254;
/// The number of subnets tried.
const TRIES_MAX: u8 = 100;

/// The number of networks that this process has created.
static COUNT: AtomicU32 = AtomicU32::new(0);

/// The namespaces, a bridge and the veth pairs between them. All are deleted on drop.
#[derive(Debug)]
pub struct Namespaces {
    /// The prefix of the names of all namespaces and interfaces.
    name: String,
    /// The third octet of the addresses.
    subnet_octet: u8,
    nodes: Vec<usize>,
}

/// A rule that drops packets on their way to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Drops all packets from one node to another.
    OneWay {
        /// The sender.
        from: usize,
        /// The receiver.
        to: usize,
    },
    /// Drops a fraction of the packets that a node receives from other nodes.
    Loss {
        /// The receiver.
        to: usize,
        /// The percentage of packets dropped.
        percent: u8,
    },
}

impl Cut {
    /// Returns the cuts for both directions between two nodes.
    pub fn between(first: usize, second: usize) -> [Cut; 2] {
        [Cut::OneWay { from: first, to: second }, Cut::OneWay { from: second, to: first }]
    }

    fn rule(self, network: &Namespaces) -> (usize, String) {
        match self {
            Cut::OneWay { from, to } => (to, format!("ip saddr {} counter drop", network.address(from))),
            Cut::Loss { to, percent } => {
                // Do not drop client packets: that would only slow down the requests of the test.
                let bridge = network.host(BRIDGE_HOST);
                (to, format!("ip saddr != {bridge} numgen random mod 100 < {percent} counter drop"))
            }
        }
    }
}

impl Namespaces {
    /// Creates a network without nodes.
    pub fn new() -> Result<Self> {
        // Tests run in separate processes. The lock keeps them from choosing the same subnet.
        let lock = fs::File::create(std::env::temp_dir().join("shardloom-test-networks.lock"))?;
        lock.lock().context("cannot lock the test networks")?;
        orphans::sweep_networks();
        let (name, pid) = (orphans::network(COUNT.fetch_add(1, Ordering::Relaxed)), std::process::id());
        let routes = run("ip", &["-4", "route", "show", "table", "all"])?;
        let is_free = |subnet_octet: &u8| !routes.contains(&format!("10.{SECOND_OCTET}.{subnet_octet}."));
        let subnet_octet = (0..TRIES_MAX).map(|attempt| (pid as u8).wrapping_add(attempt)).find(is_free);
        let Some(subnet_octet) = subnet_octet else {
            bail!("no network in 10.{SECOND_OCTET}.0.0/16 is free")
        };
        let namespaces = Self { name, subnet_octet, nodes: Vec::new() };
        namespaces.create_bridge()?;
        Ok(namespaces)
    }

    fn create_bridge(&self) -> Result<()> {
        run("ip", &["link", "add", &self.name, "type", "bridge"])?;
        let address = format!("{}/24", self.host(BRIDGE_HOST));
        run("ip", &["address", "add", &address, "dev", &self.name])?;
        run("ip", &["link", "set", &self.name, "up"]).map(drop)
    }

    /// Checks that the machine supports every kind of cut.
    pub(crate) fn probe(mut self) -> Result<()> {
        self.add(0)?;
        self.cut(&[Cut::OneWay { from: 1, to: 0 }, Cut::Loss { to: 0, percent: 10 }])
    }

    /// Returns a node's address.
    pub fn address(&self, index: usize) -> Ipv4Addr {
        // Host numbers start at 1. A test has fewer nodes than the subnet has addresses.
        self.host(u8::try_from(index + 1).unwrap_or(u8::MAX))
    }

    /// Returns the bridge's address, where the nodes can reach this program.
    pub fn bridge_address(&self) -> Ipv4Addr {
        self.host(BRIDGE_HOST)
    }

    /// Returns the directory whose files override those of `/etc` in a node's namespace.
    fn etc_directory(&self, index: usize) -> PathBuf {
        PathBuf::from(orphans::NAMESPACE_ETC).join(self.namespace(index))
    }

    fn host(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, SECOND_OCTET, self.subnet_octet, host)
    }

    /// Returns the name of a node's namespace.
    fn namespace(&self, index: usize) -> String {
        format!("{}n{index}", self.name)
    }

    /// Creates the namespace for another node.
    pub fn add(&mut self, index: usize) -> Result<()> {
        ensure!(index + 1 < usize::from(BRIDGE_HOST), "at most {} nodes in one network", BRIDGE_HOST - 1);
        let (namespace, veth) = (self.namespace(index), format!("{}v{index}", self.name));
        run("ip", &["netns", "add", &namespace])?;
        self.nodes.push(index);
        let etc = self.etc_directory(index);
        fs::create_dir_all(&etc).with_context(|| etc.display().to_string())?;
        let resolver = format!("nameserver {}\noptions timeout:1 attempts:2\n", self.bridge_address());
        fs::write(etc.join("resolv.conf"), resolver)?;
        let address = format!("{}/24", self.address(index));
        run("ip", &["link", "add", &veth, "type", "veth", "peer", "name", "eth0", "netns", &namespace])?;
        run("ip", &["link", "set", &veth, "master", &self.name, "up"])?;
        run("ip", &["-n", &namespace, "link", "set", "lo", "up"])?;
        run("ip", &["-n", &namespace, "address", "add", &address, "dev", "eth0"])?;
        run("ip", &["-n", &namespace, "link", "set", "eth0", "up"]).map(drop)
    }

    /// Returns the command prefix that runs a program in a node's namespace. It execs the program, so signals
    /// reach it.
    pub fn launcher(&self, index: usize) -> Vec<String> {
        ["ip", "netns", "exec", &self.namespace(index)].map(str::to_owned).into()
    }

    /// Replaces all current cuts with `cuts`.
    pub fn cut(&self, cuts: &[Cut]) -> Result<()> {
        for node in &self.nodes {
            let mut rules = String::new();
            for (to, rule) in cuts.iter().map(|cut| cut.rule(self)) {
                if to == *node {
                    writeln!(rules, "{rule}")?;
                }
            }
            // Use one transaction, so that the rules are never partially applied.
            let filter = format!(
                "add table inet cut\ndelete table inet cut\ntable inet cut {{\nchain input {{\n\
                 type filter hook input priority 0;\n{rules}}}\n}}\n"
            );
            let args = ["netns", "exec", &self.namespace(*node), "nft", "-f", "-"];
            run_with_input("ip", &args, &filter).with_context(|| format!("the filter of node {node}"))?;
        }
        Ok(())
    }

    /// Removes all cuts and returns the number of packets that they dropped. Fails if none were dropped,
    /// because the cuts then had no effect.
    pub fn heal(&self) -> Result<u64> {
        let mut lost_packets = 0;
        for node in &self.nodes {
            let namespace = self.namespace(*node);
            let args = ["netns", "exec", &namespace, "nft", "list", "table", "inet", "cut"];
            lost_packets += packet_count(&run("ip", &args)?);
        }
        self.cut(&[])?;
        ensure!(lost_packets > 0, "no packet was lost");
        Ok(lost_packets)
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // A veth pair is deleted with either of its ends. Errors cannot be reported here.
        for node in &self.nodes {
            let _ = run("ip", &["netns", "delete", &self.namespace(*node)]);
            let _ = fs::remove_dir_all(self.etc_directory(*node));
        }
        let _ = run("ip", &["link", "delete", &self.name]);
    }
}

/// Sums the packet counters of a table's rules.
fn packet_count(table: &str) -> u64 {
    let counters = table.split("counter packets ").skip(1);
    counters.filter_map(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_rule_counters() {
        let table = "ip saddr 10.0.0.1 counter packets 12 bytes 7 drop\nip saddr 10.0.0.2 counter packets 3 bytes 1 drop";
        assert_eq!((packet_count(table), packet_count("")), (15, 0));
    }

    #[test]
    fn cut_adds_rule_at_receiver() {
        let network = Namespaces { name: "sl0-0".to_owned(), subnet_octet: 7, nodes: Vec::new() };
        let one_way_rule = Cut::OneWay { from: 0, to: 2 }.rule(&network);
        assert_eq!(one_way_rule, (2, "ip saddr 10.213.7.1 counter drop".to_owned()));
        let (receiver, loss) = Cut::Loss { to: 1, percent: 10 }.rule(&network);
        assert!(receiver == 1 && loss.ends_with("numgen random mod 100 < 10 counter drop"), "{loss}");
    }
}
