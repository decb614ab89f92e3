//! Delays, drops and duplicates datagrams.
//!
//! Machine `i` has the loopback address that ends in `i + 1`. A raw socket delivers each packet when it is
//! due, so a packet can arrive after its sender has exited.

use std::net::{Ipv4Addr, SocketAddrV4};

use crate::system::{PACKET_FD, to_sockaddr};
use crate::world::{Effect, MACHINES_MAX, NEVER, PacketSlot, world};

const IP_HEADER_BYTES: usize = 20;
const UDP_HEADER_BYTES: usize = 8;

pub(crate) fn send(machine: usize, source: SocketAddrV4, destination: SocketAddrV4, payload: &[u8]) {
    let world = world();
    world.hashes.packets.add_bytes(payload);
    let receiver = usize::from(destination.ip().octets()[3].wrapping_sub(1)) % MACHINES_MAX;
    let link = &world.links[machine][receiver];
    if link.is_cut.get() {
        return world.count(Effect::PacketCut);
    }
    if world.random.one_in(link.loss_one_in.get()) {
        return world.count(Effect::PacketLost);
    }
    let is_duplicated = world.random.one_in(link.duplicate_one_in.get());
    if is_duplicated {
        world.count(Effect::PacketDuplicated);
    }
    for _ in 0..=u8::from(is_duplicated) {
        let mut arrives_at = world.now.get() + world.timing.get().packet_latency + link.distance.get();
        if link.jitter.get() > 0 {
            world.count(Effect::PacketDelayed);
            arrives_at += world.random.up_to(link.jitter.get());
        }
        if link.held_until.get() > arrives_at {
            world.count(Effect::PacketHeld);
            arrives_at = link.held_until.get();
        }
        enqueue(&encode(source, destination, payload), arrives_at);
    }
}

/// Builds an IP packet. The kernel fills in its length and checksum, and UDP needs no checksum.
fn encode(source: SocketAddrV4, destination: SocketAddrV4, payload: &[u8]) -> Vec<u8> {
    let (version_and_header_words, time_to_live) = (0x45, 64);
    let mut packet = Vec::with_capacity(IP_HEADER_BYTES + UDP_HEADER_BYTES + payload.len());
    packet.extend([version_and_header_words, 0, 0, 0, 0, 0, 0, 0]);
    packet.extend([time_to_live, libc::IPPROTO_UDP as u8, 0, 0]);
    packet.extend(source.ip().octets());
    packet.extend(destination.ip().octets());
    for field in [source.port(), destination.port(), (UDP_HEADER_BYTES + payload.len()) as u16, 0] {
        packet.extend(field.to_be_bytes());
    }
    packet.extend(payload);
    packet
}

fn enqueue(packet: &[u8], arrives_at: u64) {
    let packets = &world().packets;
    let Some(index) = packets.slots.iter().position(|slot| slot.get().length == 0) else { return };
    packets.buffers[index].iter().zip(packet).for_each(|(cell, byte)| cell.set(*byte));
    packets.slots[index].set(PacketSlot { length: packet.len(), sent_at: world().advance(1), arrives_at });
    packets.used.update(|used| used.max(index + 1));
    packets.next_arrival.update(|next| next.min(arrives_at));
}

/// Hands the packets that are due to the kernel. Returns whether there were any.
pub(crate) fn deliver() -> bool {
    let (now, packets) = (world().now.get(), &world().packets);
    let mut has_delivered = false;
    while packets.next_arrival.get() <= now {
        let slots = &packets.slots[..packets.used.get()];
        let in_flight = slots.iter().map(|slot| slot.get()).enumerate().filter(|(_, slot)| slot.length > 0);
        match in_flight.min_by_key(|(_, slot)| (slot.arrives_at, slot.sent_at)) {
            None => {
                packets.used.set(0);
                packets.next_arrival.set(NEVER);
            }
            Some((_, slot)) if slot.arrives_at > now => packets.next_arrival.set(slot.arrives_at),
            Some((index, slot)) => {
                // This address only selects the interface.
                let route = to_sockaddr(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));
                let (buffer, size) = (packets.buffers[index].as_ptr().cast(), size_of_val(&route) as _);
                // SAFETY: both pointers are valid for the given lengths.
                unsafe { libc::sendto(PACKET_FD, buffer, slot.length, 0, (&raw const route).cast(), size) };
                slots[index].take();
                has_delivered = true;
            }
        }
    }
    has_delivered
}
