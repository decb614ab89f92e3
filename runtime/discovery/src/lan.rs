//! Discovery on the local network. Each node announces itself over multicast DNS, and listens for the others.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;

use mdns_sd::{Receiver, ServiceDaemon, ServiceEvent, ServiceInfo};

use std::collections::BTreeMap;

use parking_lot::Mutex;

const SERVICE: &str = "_shardloom._udp.local.";
/// The TXT record that names the group in which a node is looking for peers.
const GROUP: &str = "group";

/// This node's multicast DNS registration, which ends on drop.
pub(crate) struct LanDiscovery {
    daemon: ServiceDaemon,
    events: Receiver<ServiceEvent>,
    group: String,
    discovered: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
}

impl LanDiscovery {
    /// Announces a node of `group` on this machine, and listens for others.
    pub(crate) fn join(port: u16, group: &str) -> Result<LanDiscovery, mdns_sd::Error> {
        let daemon = ServiceDaemon::new()?;
        // Use a random name, because processes in containers and on cloned machines have the same ids and
        // ports.
        let name = format!("{:016x}-{group}", RandomState::new().hash_one(port));
        let host = format!("shardloom-{name}.local.");
        let group_record = [(GROUP, group)];
        let service =
            ServiceInfo::new(SERVICE, &name, &host, "", port, &group_record[..])?.enable_addr_auto();
        daemon.register(service)?;
        let events = daemon.browse(SERVICE)?;
        Ok(LanDiscovery { daemon, events, group: group.to_owned(), discovered: Mutex::default() })
    }

    /// Processes pending announcements, and returns the addresses of the group's nodes discovered so far.
    pub(crate) fn poll_addresses(&self) -> Vec<SocketAddr> {
        let mut discovered_peers = self.discovered.lock();
        while let Ok(event) = self.events.try_recv() {
            match event {
                ServiceEvent::ServiceResolved(service)
                    if service.txt_properties.get_property_val_str(GROUP) == Some(self.group.as_str()) =>
                {
                    let addresses = service.addresses.iter().map(|ip| (ip.to_ip_addr(), service.port).into());
                    discovered_peers.insert(service.fullname.clone(), addresses.collect());
                }
                ServiceEvent::ServiceRemoved(_, name) => drop(discovered_peers.remove(&name)),
                _ => {}
            }
        }
        discovered_peers.values().flatten().copied().collect()
    }
}

impl Drop for LanDiscovery {
    fn drop(&mut self) {
        // The process may be exiting, so the daemon's thread may already be gone.
        let _ = self.daemon.shutdown();
    }
}
