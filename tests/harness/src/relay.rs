//! A UDP relay in front of a node's peer port. It can drop the node's packets to one peer, while that peer's
//! packets still arrive and other peers are unaffected.
//!
//! ```text
//! peers ── the node's address ── relay ── another port ── the node
//! ```
//!
//! The relay can also hold back the packets from or to one peer, and deliver them later in order. It can
//! limit the bandwidth towards the node.
//!
//! It needs only free ports, and no special privileges.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use parking_lot::{Mutex, MutexGuard};

use crate::cluster::{Cluster, EXIT_TIMEOUT};

const DATAGRAM_BYTES_MAX: usize = 64 << 10;
/// How often a thread checks for shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The offset of the node's real port from its advertised port. It falls between the ports of two nodes on
/// the same address.
const PORT_OFFSET: u16 = 5;
/// Packets held per peer and direction; further ones are dropped. QUIC's congestion window is far smaller.
const HELD_PACKETS_MAX: usize = 16_384;
/// Held packets are delivered in bursts with a pause between them, to fit the receiver's socket buffer.
const BURST_PACKETS: usize = 32;
const BURST_PAUSE: Duration = Duration::from_millis(1);

/// The direction of packets, as seen from the node behind the relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// From a peer to the node.
    Inbound,
    /// From the node to a peer.
    Outbound,
}

struct HeldPacket {
    socket: Arc<UdpSocket>,
    destination: SocketAddr,
    bytes: Vec<u8>,
    queued_at: Instant,
}

/// A queue for each peer and direction that is being held.
type HoldQueues = BTreeMap<(IpAddr, Direction), Vec<HeldPacket>>;

/// A relay in front of one node, which stops on drop.
pub struct Relay {
    shared: Arc<RelayState>,
    thread: Option<JoinHandle<()>>,
}

struct RelayState {
    socket: Arc<UdpSocket>,
    node: SocketAddr,
    /// The peer to which the node's packets are dropped.
    blocked_peer: Mutex<Option<IpAddr>>,
    lost: AtomicU64,
    hold_queues: Mutex<HoldQueues>,
    /// Inbound bytes per second, or 0 for no limit.
    rate: AtomicU64,
    stop: AtomicBool,
}

impl Relay {
    /// Restarts a node behind a relay that listens on the node's advertised address.
    pub fn install(cluster: &mut Cluster, node: usize) -> Result<Relay> {
        cluster.node_mut(node).terminate(EXIT_TIMEOUT)?;
        let process = cluster.node_mut(node);
        let advertised_address = process.addresses.peer;
        process.addresses.peer.set_port(advertised_address.port() + PORT_OFFSET);
        process.environment.push(("SHARDLOOM_ADVERTISE_PEER".to_owned(), advertised_address.to_string()));
        let relay = Relay::start(advertised_address, process.addresses.peer)?;
        cluster.restart(node)?;
        Ok(relay)
    }

    fn start(advertised_address: SocketAddr, node: SocketAddr) -> Result<Relay> {
        let socket = UdpSocket::bind(advertised_address)
            .with_context(|| format!("the relay at {advertised_address}"))?;
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        let (blocked_peer, lost_count, stop) = (Mutex::default(), AtomicU64::new(0), AtomicBool::new(false));
        let (held_packets, rate) = (Mutex::default(), AtomicU64::new(0));
        let shared_state = Arc::new(RelayState {
            socket: Arc::new(socket),
            node,
            blocked_peer,
            lost: lost_count,
            hold_queues: held_packets,
            rate,
            stop,
        });
        let state = Arc::clone(&shared_state);
        Ok(Relay { shared: shared_state, thread: Some(thread::spawn(move || state.forward())) })
    }

    /// Drops all further packets from the node to `peer`.
    pub fn drop_packets_to(&self, peer: IpAddr) {
        self.shared.lost.store(0, Ordering::Relaxed);
        *self.shared.blocked_peer() = Some(peer);
    }

    /// Limits the traffic from all peers to the node. Packets that overflow the socket buffer are lost.
    pub fn throttle(&self, bytes_per_second: u64) {
        self.shared.rate.store(bytes_per_second, Ordering::Relaxed);
    }

    /// Queues the packets from or to `peer` until [`Relay::release`].
    pub fn hold(&self, peer: IpAddr, direction: Direction) {
        self.shared.held().entry((peer, direction)).or_default();
    }

    /// Ends a hold, delivers its packets in order, and returns their number.
    pub fn release(&self, peer: IpAddr, direction: Direction) -> usize {
        // The lock keeps newer packets from overtaking these.
        let mut held_packets = self.shared.held();
        deliver(&held_packets.remove(&(peer, direction)).unwrap_or_default())
    }

    /// Delivers the held packets that were queued before `time`. The hold continues.
    pub fn release_older(&self, peer: IpAddr, direction: Direction, time: Instant) {
        if let Some(queue) = self.shared.held().get_mut(&(peer, direction)) {
            let older = queue.partition_point(|packet| packet.queued_at < time);
            deliver(queue.drain(..older).as_slice());
        }
    }

    /// Stops dropping packets. Fails if none were dropped.
    pub fn heal(&self) -> Result<()> {
        *self.shared.blocked_peer() = None;
        ensure!(self.shared.lost.load(Ordering::Relaxed) > 0, "no reply was dropped");
        Ok(())
    }
}

/// Returns the number of packets sent.
fn deliver(packets: &[HeldPacket]) -> usize {
    let mut delivered_count = 0;
    for burst in packets.chunks(BURST_PACKETS) {
        for packet in burst {
            delivered_count += usize::from(packet.socket.send_to(&packet.bytes, packet.destination).is_ok());
        }
        thread::sleep(BURST_PAUSE);
    }
    delivered_count
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
        if let Some(handle) = self.thread.take() {
            let _ = handle.join();
        }
    }
}

impl RelayState {
    fn blocked_peer(&self) -> MutexGuard<'_, Option<IpAddr>> {
        self.blocked_peer.lock()
    }

    fn held(&self) -> MutexGuard<'_, HoldQueues> {
        self.hold_queues.lock()
    }

    fn send_or_hold(
        &self,
        peer: IpAddr,
        direction: Direction,
        socket: &Arc<UdpSocket>,
        destination: SocketAddr,
        bytes: &[u8],
    ) {
        if let Some(queue) = self.held().get_mut(&(peer, direction)) {
            if queue.len() < HELD_PACKETS_MAX {
                queue.push(HeldPacket {
                    socket: Arc::clone(socket),
                    destination,
                    bytes: bytes.to_vec(),
                    queued_at: Instant::now(),
                });
            }
            return;
        }
        let _ = socket.send_to(bytes, destination);
    }

    /// Forwards the peers' packets to the node. Each peer gets its own source port, so that replies can be
    /// routed back.
    fn forward(self: Arc<Self>) {
        let mut peers: BTreeMap<SocketAddr, (Arc<UdpSocket>, JoinHandle<()>)> = BTreeMap::new();
        let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
        while !self.stop.load(Ordering::Acquire) {
            let Ok((bytes, peer)) = self.socket.recv_from(&mut datagram) else { continue };
            if let Some(nanos) = (bytes as u64 * 1_000_000_000).checked_div(self.rate.load(Ordering::Relaxed))
            {
                thread::sleep(Duration::from_nanos(nanos));
            }
            // If no socket can be opened, the packet is dropped, as on any network.
            let (upstream, _) = match peers.entry(peer) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(new) => match self.open_upstream(peer) {
                    Ok(back) => new.insert(back),
                    Err(_) => continue,
                },
            };
            self.send_or_hold(peer.ip(), Direction::Inbound, upstream, self.node, &datagram[..bytes]);
        }
        for (_, back) in peers.into_values() {
            let _ = back.join();
        }
    }

    fn open_upstream(self: &Arc<Self>, peer: SocketAddr) -> Result<(Arc<UdpSocket>, JoinHandle<()>)> {
        let socket = Arc::new(UdpSocket::bind((self.node.ip(), 0))?);
        socket.connect(self.node)?;
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        let (state, upstream) = (Arc::clone(self), Arc::clone(&socket));
        let reply_thread = thread::spawn(move || {
            let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
            while !state.stop.load(Ordering::Acquire) {
                let Ok(bytes) = upstream.recv(&mut datagram) else { continue };
                if *state.blocked_peer() == Some(peer.ip()) {
                    state.lost.fetch_add(1, Ordering::Relaxed);
                } else {
                    state.send_or_hold(
                        peer.ip(),
                        Direction::Outbound,
                        &state.socket,
                        peer,
                        &datagram[..bytes],
                    );
                }
            }
        });
        Ok((socket, reply_thread))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_only_outbound_packets() {
        let node = UdpSocket::bind("127.0.0.1:0").unwrap();
        let advertised_address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let relay = Relay::start(advertised_address, node.local_addr().unwrap()).unwrap();
        let peer = UdpSocket::bind("127.0.0.1:0").unwrap();
        peer.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let mut datagram = [0; 9];
        let mut exchange = |text: &[u8]| {
            peer.send_to(text, advertised_address).unwrap();
            let (bytes, reply_address) = node.recv_from(&mut datagram).unwrap();
            assert_eq!(&datagram[..bytes], text);
            node.send_to(text, reply_address).unwrap();
        };
        relay.drop_packets_to(advertised_address.ip());
        exchange(b"lost");
        while relay.shared.lost.load(Ordering::Relaxed) == 0 {
            thread::yield_now();
        }
        relay.heal().unwrap();
        exchange(b"heard");
        let mut reply_buffer = [0; 9];
        assert_eq!(peer.recv(&mut reply_buffer).unwrap(), 5);
        assert_eq!(&reply_buffer[..5], b"heard");
    }

    #[test]
    fn held_packets_arrive_in_order_after_release() {
        let timeout = Duration::from_secs(5);
        let [node, peer] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let advertised_address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let relay = Relay::start(advertised_address, node.local_addr().unwrap()).unwrap();
        let mut destination = advertised_address;
        for (direction, sender, receiver) in
            [(Direction::Inbound, &peer, &node), (Direction::Outbound, &node, &peer)]
        {
            relay.hold(advertised_address.ip(), direction);
            for number in 0..3 {
                sender.send_to(&[number], destination).unwrap();
            }
            crate::until("three held packets", timeout, || {
                ensure!(relay.shared.held()[&(advertised_address.ip(), direction)].len() == 3);
                Ok(())
            })
            .unwrap();
            let mut packet = [0];
            receiver.set_nonblocking(true).unwrap();
            assert!(receiver.recv(&mut packet).is_err());
            receiver.set_nonblocking(false).unwrap();
            receiver.set_read_timeout(Some(timeout)).unwrap();

            let second = relay.shared.held()[&(advertised_address.ip(), direction)][1].queued_at;
            relay.release_older(advertised_address.ip(), direction, second);
            assert_eq!(relay.release(advertised_address.ip(), direction), 2);
            sender.send_to(&[3], destination).unwrap();
            for number in 0..4 {
                (_, destination) = receiver.recv_from(&mut packet).unwrap();
                assert_eq!(packet, [number]);
            }
        }
    }
}
