//! Determines the address at which others reach this machine.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

/// A documentation address (RFC 5737), whose route is the default route.
const EXTERNAL_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);

/// Returns this machine's source address for reaching one of `towards`, or an external host. This only looks
/// up routes, and sends nothing. Returns `None` if there is no route.
pub fn own_address(towards: impl IntoIterator<Item = SocketAddr>) -> Option<IpAddr> {
    let source_address = |destination: SocketAddr| -> Option<IpAddr> {
        let wildcard_address: SocketAddr =
            if destination.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0_u16; 8], 0).into() };
        let socket = UdpSocket::bind(wildcard_address).ok()?;
        socket.connect(destination).ok()?;
        let local_ip = socket.local_addr().ok()?.ip();
        (!local_ip.is_unspecified()).then_some(local_ip)
    };
    let sources: Vec<IpAddr> =
        towards.into_iter().chain([EXTERNAL_ADDRESS]).filter_map(source_address).collect();
    // A target may be this machine itself, so prefer a non-loopback address.
    sources.iter().find(|source| !source.is_loopback()).or(sources.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_address_for_loopback_target() {
        let address = own_address(["127.0.0.1:9".parse().unwrap()]);
        assert!(address.is_some());
    }
}
