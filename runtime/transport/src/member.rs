//! The TLS configuration derived from a node's current credentials, for outgoing and incoming connections.

use quinn::{ClientConfig, Connection, ServerConfig};
use rustls::pki_types::CertificateDer;
use shardloom_sharding::ids::{ClusterId, NodeId};

use crate::credentials::Credentials;
use crate::identity::NodeIdentity;
use crate::options::PeerOptions;
use crate::quic::{client_config, server_config};
use crate::tls::{TrustChecker, member_client, member_server};

/// The identity and TLS configuration of a cluster member. Replaced as a whole when the credentials change.
pub(crate) struct MemberConfig {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    /// The SHA-256 of the certificate that this node presents.
    pub(crate) fingerprint: [u8; 32],
    pub(crate) client: ClientConfig,
    pub(crate) server: ServerConfig,
    trust: TrustChecker,
}

impl MemberConfig {
    pub(crate) fn new(
        credentials: &Credentials,
        shared_identity: Option<&NodeIdentity>,
        options: &PeerOptions,
    ) -> Result<MemberConfig, rustls::Error> {
        let identity = credentials.identity();
        Ok(MemberConfig {
            cluster: identity.cluster(),
            node: identity.node(),
            fingerprint: identity.fingerprint(),
            client: client_config(member_client(credentials)?, options),
            server: server_config(member_server(credentials, shared_identity)?, options),
            trust: TrustChecker::new(credentials)?,
        })
    }

    /// Returns whether the certificate that the peer presented in the handshake is still trusted. Returns
    /// true for an unjoined node, which presented none.
    pub(crate) fn trusts(&self, connection: &Connection) -> bool {
        peer_chain(connection)
            .and_then(|chain| chain.into_iter().next())
            .is_none_or(|certificate| self.trust.trusts(&certificate))
    }
}

/// Returns the certificate chain that the peer presented.
pub(crate) fn peer_chain(connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok().map(|chain| *chain)
}
