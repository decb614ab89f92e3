//! Addresses for nodes that stop and restart.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};

/// Below the kernel's ephemeral port range (32768 and up by default).
const FIRST: u16 = 10_000;

/// Returns an address that no other node uses, and that nothing else can take by chance while its node is
/// down.
///
/// A port chosen by the kernel is free again as soon as its node stops, and may then go to another test. So
/// each process uses its own address in 127/8, and allocates ports sequentially.
pub(crate) fn next_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(FIRST);
    // Process ids have at most 22 bits. Avoid 127.0.x.x, which everything else uses.
    let [low, middle, high, _] = std::process::id().to_le_bytes();
    let port = NEXT.fetch_add(1, Ordering::Relaxed);
    SocketAddr::from((Ipv4Addr::new(127, 64 | high, middle, low), port))
}
