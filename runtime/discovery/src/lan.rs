//! Nodes on the local net: each says by multicast DNS where it is, and hears the others.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;

use mdns_sd::{Receiver, ServiceDaemon, ServiceEvent, ServiceInfo};

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

const SERVICE: &str = "_shardloom._udp.local.";
/// The record that tells whom a node wants to meet.
const GROUP: &str = "group";

/// This node on the local net; it leaves when this is dropped.
pub(crate) struct Lan {
    daemon: ServiceDaemon,
    events: Receiver<ServiceEvent>,
    group: String,
    heard: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
}

impl Lan {
    /// Says that a node of this group is on this machine, and listens for others.
    pub(crate) fn join(port: u16, group: &str) -> Result<Lan, mdns_sd::Error> {
        let daemon = ServiceDaemon::new()?;
        // Drawn by chance: in containers and on clones, processes have the same ids and ports.
        let name = format!("{:016x}-{group}", RandomState::new().hash_one(port));
        let host = format!("shardloom-{name}.local.");
        let group_record = [(GROUP, group)];
        let service =
            ServiceInfo::new(SERVICE, &name, &host, "", port, &group_record[..])?.enable_addr_auto();
        daemon.register(service)?;
        let events = daemon.browse(SERVICE)?;
        Ok(Lan { daemon, events, group: group.to_owned(), heard: Mutex::default() })
    }

    /// Where nodes of the group are, by what was heard up to now.
    pub(crate) fn heard(&self) -> Vec<SocketAddr> {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        while let Ok(event) = self.events.try_recv() {
            match event {
                ServiceEvent::ServiceResolved(found)
                    if found.txt_properties.get_property_val_str(GROUP) == Some(self.group.as_str()) =>
                {
                    let addresses = found.addresses.iter().map(|ip| (ip.to_ip_addr(), found.port).into());
                    heard.insert(found.fullname.clone(), addresses.collect());
                }
                ServiceEvent::ServiceRemoved(_, name) => drop(heard.remove(&name)),
                _ => {}
            }
        }
        heard.values().flatten().copied().collect()
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        // The process may be ending, and its threads with it.
        let _ = self.daemon.shutdown();
    }
}
