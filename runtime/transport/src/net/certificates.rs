//! Sets the transport's certificate, and replaces connections when it changes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use shardloom_sharding::ids::NodeId;

use super::PeerNet;
use crate::ca::certificate_fingerprint;
use crate::credentials::Credentials;
use crate::error::TransportError;
use crate::identity::NodeIdentity;
use crate::link::retire;
use crate::member::{MemberConfig, peer_chain};
use crate::peer::RemotePeer;

/// How long to keep a connection that uses an old certificate and cannot be replaced. Enough for several
/// dials.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to keep a connection to a peer whose certificate is no longer trusted, while trying to replace
/// it. Enough for one or two failed dials.
const UNTRUSTED_TIMEOUT: Duration = Duration::from_secs(3);

impl PeerNet {
    /// Also accepts join requests from nodes that have the same shared secret, presenting the `identity`
    /// derived from it. Call this before the node has a cluster identity. Fails if called twice.
    pub fn set_shared_secret_identity(&self, identity: NodeIdentity) -> Result<(), TransportError> {
        let already_set_error =
            |_| TransportError::Identity("this node already has a shared secret".to_owned());
        self.inner.shared_identity.set(identity).map_err(already_set_error)
    }

    /// Presents this identity from now on, and trusts only the CA that signed it. See
    /// [`PeerNet::set_credentials`].
    pub fn set_identity(&self, identity: &NodeIdentity) -> Result<(), TransportError> {
        self.set_credentials(&Credentials::new(identity.clone()))
    }

    /// Replaces this node's credentials. Incoming connections are closed if their certificates are no longer
    /// trusted. Outgoing connections remain until [`PeerNet::renew_links`].
    ///
    /// Fails if the TLS library rejects the credentials, or they belong to a different node than the previous
    /// ones.
    pub fn set_credentials(&self, credentials: &Credentials) -> Result<(), TransportError> {
        let identity_error = |error: rustls::Error| TransportError::Identity(error.to_string());
        let member = Arc::new(
            MemberConfig::new(credentials, self.inner.shared_identity.get(), &self.inner.options)
                .map_err(identity_error)?,
        );
        let old_member = self.inner.member.borrow().clone();
        if old_member
            .is_some_and(|old_member| (old_member.cluster, old_member.node) != (member.cluster, member.node))
        {
            let reason = "this node already has another identity".to_owned();
            return Err(TransportError::Identity(reason));
        }
        // The order matters: a peer admitted under the old credentials is then checked against the new ones.
        if self.inner.serving.get().is_some() {
            self.inner.endpoint()?.set_server_config(Some(member.server.clone()));
        }
        self.inner.member.send_replace(Some(member));
        Ok(())
    }

    /// Replaces outgoing connections that use an earlier certificate, or whose peer's certificate is no
    /// longer trusted. No messages are lost. Returns when the old connections are closed. Fails if the
    /// transport is closed.
    ///
    /// # Cancel safety
    /// If the future is dropped early, some connections may not be replaced, and messages may be lost.
    pub async fn renew_links(&self) -> Result<(), TransportError> {
        let member = self.member()?;
        let peers: Vec<Arc<RemotePeer>> = {
            let peers = self.inner.peers.0.read();
            peers.values().cloned().collect()
        };
        let renew_results = join_all(peers.iter().map(|peer| self.renew_link(&member, peer))).await;
        renew_results.into_iter().collect()
    }

    async fn renew_link(&self, member: &MemberConfig, peer: &Arc<RemotePeer>) -> Result<(), TransportError> {
        let Some((address, link)) = peer.current_link().await else { return Ok(()) };
        let is_trusted = member.trusts(&link.conn.connection);
        if link.fingerprint == member.fingerprint && is_trusted {
            return Ok(());
        }
        let retry_max = if is_trusted { REPLACE_TIMEOUT } else { UNTRUSTED_TIMEOUT };
        let dialler = self.dialler(member, peer.node)?;
        if let Some(link_task) = peer.replace(&dialler, address, &link, retry_max).await {
            self.inner.spawn(link_task)?;
        }
        retire(link).await;
        Ok(())
    }

    /// Returns the SHA-256 of the certificate that `node` presents: this node's own, or a peer's on the
    /// current connection to it.
    pub fn certificate_fingerprint(&self, node: NodeId) -> Option<[u8; 32]> {
        let member = self.member().ok()?;
        if node == member.node {
            return Some(member.fingerprint);
        }
        let peers = self.inner.peers.0.read();
        peer_chain(&peers.get(&node)?.connection()?)?.first().map(certificate_fingerprint)
    }
}
