//! Authentication before a cluster exists. Each machine derives the same CA from a shared secret, so that the
//! machines can recognize each other.
//!
//! Everything here is derived from the secret alone. The CA's certificate is presented to anyone who requests
//! it by name, and the name is visible on the network, so the secret must be unguessable.

use rcgen::KeyPair;
use rustls::pki_types::PrivatePkcs8KeyDer;
use sha2::{Digest, Sha256};
use shardloom_sharding::ids::{ClusterId, NodeId};

use crate::ca::{ClusterCa, IdentityError};
use crate::identity::{NodeIdentity, NodeKey};
use crate::token::JoinToken;

/// The minimum length of a secret, which is that of 128 random bits in hexadecimal.
pub const SECRET_CHARS_MIN: usize = 32;

/// The PKCS #8 prefix of an Ed25519 key, which the 32 key bytes follow (RFC 8410).
const ED25519_PKCS8: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// The CA and join token derived from a shared secret.
pub struct SharedSecret {
    ca: ClusterCa,
    token: JoinToken,
}

impl SharedSecret {
    /// Derives the CA and join token from the secret.
    pub fn derive(secret: &str) -> Result<SharedSecret, IdentityError> {
        let derive = |label: &str| -> [u8; 32] {
            let mut hash = Sha256::new();
            hash.update(format!("shardloom common ground: {label}\0"));
            hash.update(secret);
            hash.finalize().into()
        };
        let pkcs8 = [&ED25519_PKCS8[..], &derive("key")[..]].concat();
        let key = KeyPair::try_from(&PrivatePkcs8KeyDer::from(pkcs8)).map_err(IdentityError::Key)?;
        let (name, token_secret) = (derive("name"), derive("shown"));
        let (mut cluster, mut secret) = ([0; 8], [0; 16]);
        cluster.copy_from_slice(&name[..8]);
        secret.copy_from_slice(&token_secret[..16]);
        let ca = ClusterCa::from_key(ClusterId(u64::from_be_bytes(cluster)), key)?;
        let token = JoinToken::from_secret(ca.cluster(), ca.pin(), secret);
        Ok(SharedSecret { ca, token })
    }

    /// Returns a token that is valid for exactly the machines that have the secret.
    pub fn token(&self) -> &JoinToken {
        &self.token
    }

    /// Returns the identity that a node presents to machines that have the secret.
    pub fn identity(&self, node: NodeId, key: &NodeKey) -> Result<NodeIdentity, IdentityError> {
        NodeIdentity::new(key, self.ca.sign(node, &key.signing_request()?)?)
    }
}

/// Never prints the secret.
impl std::fmt::Debug for SharedSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SharedSecret({})", self.ca.cluster())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn derivation_is_deterministic_and_secret_dependent() {
        let [first, second] = [SECRET, SECRET].map(|secret| SharedSecret::derive(secret).unwrap());
        assert_eq!(first.token(), second.token());
        // This must be stable across builds, because machines on two releases may bootstrap a cluster
        // together.
        let expected_token = "slt1-udosua45hq3rdmjz7m7gckvidazytk63q54fugo5tktlqik227o2mr2biwgntd5xeye22xhwet4dzizmac25qcwbgnocvrje";
        assert_eq!(first.token().to_string(), expected_token);
        let other_secret = SharedSecret::derive(&SECRET.replace('0', "1")).unwrap();
        assert_ne!(first.token().cluster(), other_secret.token().cluster());
        assert_ne!(first.token().ca_pin(), other_secret.token().ca_pin());
        assert_ne!(first.token().secret(), other_secret.token().secret());
    }
}
