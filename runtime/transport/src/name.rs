//! The name in a node's certificate: `NODE.CLUSTER.shardloom`. It is a DNS name, so that one certificate
//! binds both IDs and any TLS library can verify it.

use rustls::pki_types::CertificateDer;
use shardloom_sharding::ids::{ClusterId, NodeId};

const SUFFIX: &str = "shardloom";

/// Returns the certificate name of a node.
pub(crate) fn node_name(cluster: ClusterId, node: NodeId) -> String {
    format!("{node}.{cluster}.{SUFFIX}")
}

/// Returns the server name that a joining node requests, since it does not know which node will answer.
pub(crate) fn join_name(cluster: ClusterId) -> String {
    format!("join.{cluster}.{SUFFIX}")
}

/// Parses the output of `node_name`.
pub(crate) fn parse_node_name(name: &str) -> Option<(ClusterId, NodeId)> {
    let mut labels = name.split('.');
    let node = labels.next()?.parse().ok()?;
    let cluster = labels.next()?.parse().ok()?;
    (labels.next() == Some(SUFFIX) && labels.next().is_none()).then_some((cluster, node))
}

/// Returns the IDs in a node certificate. Does not verify its signature.
pub(crate) fn certificate_ids(certificate: &CertificateDer<'_>) -> Option<(ClusterId, NodeId)> {
    let parsed_certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    let mut names = parsed_certificate.valid_dns_names();
    let ids = parse_node_name(names.next()?);
    // A second name would make the identity ambiguous.
    if names.next().is_some() { None } else { ids }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_node_names_parse() {
        let (cluster, node) = (ClusterId(0xabc), NodeId(u64::MAX));
        assert_eq!(parse_node_name(&node_name(cluster, node)), Some((cluster, node)));
        for other in
            [join_name(cluster), "x.y.shardloom".into(), String::new(), node_name(cluster, node) + ".com"]
        {
            assert_eq!(parse_node_name(&other), None, "{other}");
        }
    }
}
