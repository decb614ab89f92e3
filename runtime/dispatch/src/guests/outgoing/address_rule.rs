//! Decides which addresses a granted host may have. The functions are pure.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use shardloom_protocol::grant::ends_in_number;

/// The IPv4 blocks that are not on the public internet, with their prefix lengths.
const NON_PUBLIC_V4: [(Ipv4Addr, u32); 15] = [
    (Ipv4Addr::new(0, 0, 0, 0), 8),        // this network
    (Ipv4Addr::new(10, 0, 0, 0), 8),       // private
    (Ipv4Addr::new(100, 64, 0, 0), 10),    // carrier-grade NAT
    (Ipv4Addr::new(127, 0, 0, 0), 8),      // loopback
    (Ipv4Addr::new(168, 63, 129, 16), 32), // Azure's endpoint for its virtual machines
    (Ipv4Addr::new(169, 254, 0, 0), 16),   // link-local
    (Ipv4Addr::new(172, 16, 0, 0), 12),    // private
    (Ipv4Addr::new(192, 0, 0, 0), 24),     // protocol assignments
    (Ipv4Addr::new(192, 0, 2, 0), 24),     // documentation
    (Ipv4Addr::new(192, 88, 99, 0), 24),   // 6to4 relays
    (Ipv4Addr::new(192, 168, 0, 0), 16),   // private
    (Ipv4Addr::new(198, 18, 0, 0), 15),    // benchmarking
    (Ipv4Addr::new(198, 51, 100, 0), 24),  // documentation
    (Ipv4Addr::new(203, 0, 113, 0), 24),   // documentation
    (Ipv4Addr::new(224, 0, 0, 0), 3),      // multicast, reserved and broadcast
];

/// The addresses that a grant reaches. No rule reaches the cluster's addresses other than loopback.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressRule {
    /// For a wildcard grant: only the public internet.
    Public,
    /// For an exact grant: private networks too.
    External,
    /// For an exact grant under `http.loopback_grants`.
    ExternalOrLoopback,
}

impl AddressRule {
    /// Returns whether a host, without brackets and trailing dots, may be resolved. Resolvers disagree on
    /// addresses such as `0177.1` and `fe80::1%eth0`, so a public address must have a standard form.
    pub(super) fn allows_spelling(self, host: &str) -> bool {
        let is_name = || !host.is_empty() && !host.contains([':', '%']) && !ends_in_number(host);
        self != AddressRule::Public || host.parse::<IpAddr>().is_ok() || is_name()
    }

    /// Returns whether a connection may go to `ip`. `cluster` has the canonical addresses of the nodes.
    pub(super) fn allows(self, ip: IpAddr, cluster: &BTreeSet<IpAddr>) -> bool {
        let ip = ip.to_canonical();
        let is_node = cluster.contains(&ip) || cluster.contains(&effective_address(ip));
        match self {
            AddressRule::Public => is_public(ip) && !is_node,
            AddressRule::ExternalOrLoopback if ip.is_loopback() => true,
            AddressRule::External | AddressRule::ExternalOrLoopback => !is_never_allowed(ip) && !is_node,
        }
    }
}

/// Returns the address that a connection finally reaches: the IPv4 address inside a mapped address or a NAT64
/// address (64:ff9b::/96, RFC 6052), or else `ip`.
pub(super) fn effective_address(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V6(v6) if v6.segments().starts_with(&[0x64, 0xff9b, 0, 0, 0, 0]) => {
            let [.., a, b, c, d] = v6.octets();
            IpAddr::from([a, b, c, d])
        }
        _ => ip.to_canonical(),
    }
}

/// Returns whether an address is loopback, unspecified, multicast, broadcast or link-local.
pub fn is_never_allowed(ip: IpAddr) -> bool {
    let ip = effective_address(ip);
    let is_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast() || ip.octets()[0] == 0,
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.is_unspecified(),
    };
    is_local || ip.is_loopback() || ip.is_multicast()
}

fn is_public(ip: IpAddr) -> bool {
    match effective_address(ip) {
        IpAddr::V4(ip) => !NON_PUBLIC_V4
            .iter()
            .any(|(block, bits)| (ip.to_bits() ^ block.to_bits()).leading_zeros() >= *bits),
        IpAddr::V6(ip) => is_public_v6(ip),
    }
}

/// Accepts global unicast addresses, except those that are reserved or that tunnel to an IPv4 address.
fn is_public_v6(ip: Ipv6Addr) -> bool {
    match ip.segments() {
        // Protocol assignments, including Teredo.
        [0x2001, ..0x200, ..] => false,
        // Documentation.
        [0x2001, 0xdb8, ..] | [0x3fff, ..0x1000, ..] => false,
        // 6to4 and ISATAP.
        [0x2002, ..] | [_, _, _, _, 0 | 0x200, 0x5efe, _, _] => false,
        [first, ..] => (0x2000..0x4000).contains(&first),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;
    use shardloom_protocol::grant::strip_host;

    use super::*;

    /// The first and last address of each range that a wildcard grant must not reach. The last is a node's.
    const REFUSED_V4: [(&str, &str); 16] = [
        ("0.0.0.0", "0.255.255.255"),
        ("10.0.0.0", "10.255.255.255"),
        ("100.64.0.0", "100.127.255.255"),
        ("127.0.0.0", "127.255.255.255"),
        ("168.63.129.16", "168.63.129.16"),
        ("169.254.0.0", "169.254.255.255"),
        ("172.16.0.0", "172.31.255.255"),
        ("192.0.0.0", "192.0.0.255"),
        ("192.0.2.0", "192.0.2.255"),
        ("192.88.99.0", "192.88.99.255"),
        ("192.168.0.0", "192.168.255.255"),
        ("198.18.0.0", "198.19.255.255"),
        ("198.51.100.0", "198.51.100.255"),
        ("203.0.113.0", "203.0.113.255"),
        ("224.0.0.0", "255.255.255.255"),
        ("100.200.0.1", "100.200.0.1"),
    ];
    const NODES: [&str; 3] = ["100.200.0.1", "2a00:1::1", "10.9.9.9"];

    fn reaches(rule: AddressRule, host: &str) -> bool {
        let (host, cluster) = (strip_host(host), NODES.map(|node| node.parse().unwrap()).into());
        // Any other host goes to the resolver, which may return any address.
        rule.allows_spelling(host) && host.parse().ok().is_none_or(|ip| rule.allows(ip, &cluster))
    }

    fn refused_ranges() -> [(u32, u32); 16] {
        let bits = |text: &str| text.parse::<Ipv4Addr>().unwrap().to_bits();
        REFUSED_V4.map(|(first, last)| (bits(first), bits(last)))
    }

    /// Returns the spellings of an IPv4 address that reach it if it is public, and those that never do.
    fn spellings(bits: u32) -> (Vec<String>, Vec<String>) {
        let ip = Ipv4Addr::from_bits(bits);
        let [a, b, c, d] = ip.octets();
        let hex = |bits: u32| format!("{:x}:{:x}", bits >> 16, bits & 0xffff);
        let standard = vec![
            format!("{ip}"),
            format!("{ip}."),
            format!("[::ffff:{ip}]"),
            format!("[0:0:0:0:0:FFFF:{}]", hex(bits)),
            format!("[64:ff9b::{ip}]"),
        ];
        let others = vec![
            format!("{bits}"),
            format!("{bits}.."),
            format!("0{bits:o}"),
            format!("0x{bits:x}"),
            format!("0X{bits:X}."),
            format!("{a}.{}", bits & 0xff_ffff),
            format!("{a}.{b}.{}", bits & 0xffff),
            format!("0{a:o}.0{b:o}.0{c:o}.0{d:o}"),
            format!("0x{a:x}.{b}.0{c:o}.0x{d:x}"),
            format!("[::ffff:{ip}%1]"),
            format!("[::ffff:{ip}%25eth0]"),
            format!("[::{ip}]"),
            format!("[::ffff:0:{ip}]"),
            format!("[64:ff9b:1::{ip}]"),
            format!("[2002:{}::1]", hex(bits)),
            format!("[2001:0:64c8:2::{}]", hex(!bits)),
            format!("[2a00:1::5efe:{ip}]"),
            format!("[2a00:1::200:5efe:{ip}]"),
        ];
        (standard, others)
    }

    fn check_spellings(bits: u32) {
        let is_public = !refused_ranges().iter().any(|(first, last)| (*first..=*last).contains(&bits));
        let (standard, others) = spellings(bits);
        for host in standard {
            assert_eq!(reaches(AddressRule::Public, &host), is_public, "{host}");
        }
        for host in others {
            assert!(!reaches(AddressRule::Public, &host), "{host}");
        }
    }

    #[test]
    fn ranges_end_at_their_boundaries() {
        for (first, last) in refused_ranges() {
            [first.wrapping_sub(1), first, last, last.wrapping_add(1)].into_iter().for_each(check_spellings);
        }
    }

    proptest! {
        #[test]
        fn only_standard_spellings_of_public_addresses_pass(
            refused in select(refused_ranges().to_vec()).prop_flat_map(|(first, last)| first..=last),
            other: u32,
        ) {
            check_spellings(refused);
            check_spellings(other);
        }

        #[test]
        fn ipv6_outside_global_unicast_is_refused(
            first in prop_oneof![1..0x64_u16, 0x65..0x2000_u16, 0x4000..=0xffff_u16, 0xfc00..=0xffff_u16],
            rest: u128,
        ) {
            let host = Ipv6Addr::from_bits(u128::from(first) << 112 | rest >> 16).to_string();
            prop_assert!(!reaches(AddressRule::Public, &host), "{}", host);
        }
    }

    #[test]
    fn each_rule_reaches_its_addresses() {
        let rules = [AddressRule::Public, AddressRule::External, AddressRule::ExternalOrLoopback];
        for (hosts, expected) in [
            ("example.com 0x.example 1e100.net 100.128.0.1 2a00:1::2 2001:200::1", [true, true, true]),
            (
                "10.0.0.1 100.100.100.200 fd00:ec2::254 2001:db8::1 3fff::1 64:ff9b::a00:1",
                [false, true, true],
            ),
            ("127.0.0.1 127.8.0.1 ::1 ::ffff:127.0.0.1", [false, false, true]),
            ("0.0.0.0 :: 169.254.169.254 fe80::1 64:ff9b::7f00:1 64:ff9b::a9fe:a9fe", [false; 3]),
            ("224.0.0.1 255.255.255.255 ff02::1", [false; 3]),
            ("100.200.0.1 2a00:1::1 10.9.9.9 ::ffff:10.9.9.9 64:ff9b::10.9.9.9", [false; 3]),
        ] {
            for host in hosts.split(' ') {
                assert_eq!(rules.map(|rule| reaches(rule, host)), expected, "{host}");
            }
        }
    }
}
