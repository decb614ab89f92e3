//! Join tokens, which an operator copies from a cluster to a machine that will join it.
//!
//! ```text
//! slt1- + base32 of | cluster id, 8 | SHA-256 of the CA certificate, 32 | secret, 16 | CRC-32 of the 56 before, 4 |
//! ```
//!
//! All integers are big-endian. The base32 uses RFC 4648's alphabet in lower case, without padding, and is 96
//! characters long. The pin authenticates the cluster to the node, and the secret authenticates the node to
//! the cluster. The cluster decides whether a secret is still valid, and stores only its
//! [`JoinToken::secret_hash`].

use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};
use shardloom_sharding::ids::ClusterId;

use crate::ca::ClusterCa;

const PREFIX: &str = "slt1-";
const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
const CONTENT_BYTES: usize = 56;
const TOKEN_LETTERS: usize = (CONTENT_BYTES + 4) * 8 / 5;

/// An error from parsing or generating a join token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The prefix is missing.
    #[error("a join token must start with \"slt1-\"")]
    Prefix,
    /// The token has a newer format.
    #[error(
        "this join token requires a newer version of Shardloom (its prefix is {0:?}, expected \"slt1-\")"
    )]
    NewerVersion(String),
    /// The token is too short or too long.
    #[error(
        "a join token must have {TOKEN_LETTERS} characters after \"slt1-\", but this one has {0}: check that \
         it was copied in full"
    )]
    Length(usize),
    /// The token contains an invalid character.
    #[error("invalid character {0:?} in join token: only a-z and 2-7 are allowed")]
    Character(char),
    /// The checksum does not match.
    #[error("the join token's checksum does not match: check it for typos")]
    Checksum,
    /// The system's random number generator failed.
    #[error("cannot generate random bytes for a join token: {0}")]
    Random(String),
}

/// A credential for joining: the cluster's ID, its CA's fingerprint, and the secret that admits the node.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    cluster: ClusterId,
    ca_pin: [u8; 32],
    secret: [u8; 16],
}

impl JoinToken {
    /// Creates a token with a new random secret.
    pub fn create(ca: &ClusterCa) -> Result<JoinToken, TokenError> {
        JoinToken::for_authority(ca.cluster(), ca.pin())
    }

    /// Creates a token from the CA's public data, without needing the CA's key.
    pub fn for_authority(cluster: ClusterId, ca_pin: [u8; 32]) -> Result<JoinToken, TokenError> {
        let mut secret = [0; 16];
        getrandom::fill(&mut secret).map_err(|error| TokenError::Random(error.to_string()))?;
        Ok(JoinToken { cluster, ca_pin, secret })
    }

    /// Creates a token with a secret that both sides already know.
    pub(crate) fn from_secret(cluster: ClusterId, ca_pin: [u8; 32], secret: [u8; 16]) -> JoinToken {
        JoinToken { cluster, ca_pin, secret }
    }

    /// Returns the cluster to join.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the SHA-256 of the cluster's CA certificate.
    pub fn ca_pin(&self) -> [u8; 32] {
        self.ca_pin
    }

    /// Returns the secret that the node presents to be admitted.
    pub fn secret(&self) -> [u8; 16] {
        self.secret
    }

    /// Returns the hash of the secret, which is what the cluster stores.
    pub fn secret_hash(&self) -> [u8; 32] {
        JoinToken::hash_secret(&self.secret)
    }

    /// Returns the hash by which the cluster looks up a presented secret.
    pub fn hash_secret(secret: &[u8]) -> [u8; 32] {
        let mut hash = Sha256::new();
        hash.update(b"shardloom join secret\0");
        hash.update(secret);
        hash.finalize().into()
    }
}

/// Prints the whole token, including its secret.
impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = Vec::with_capacity(CONTENT_BYTES + 4);
        bytes.extend_from_slice(&self.cluster.0.to_be_bytes());
        bytes.extend_from_slice(&self.ca_pin);
        bytes.extend_from_slice(&self.secret);
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_be_bytes());
        f.write_str(PREFIX)?;
        for group in bytes.as_chunks::<5>().0 {
            let bits = group.iter().fold(0u64, |bits, byte| bits << 8 | u64::from(*byte));
            for letter in (0..8).rev() {
                write!(f, "{}", ALPHABET[(bits >> (letter * 5) & 31) as usize] as char)?;
            }
        }
        Ok(())
    }
}

/// Never prints the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken(cluster {})", self.cluster)
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<JoinToken, TokenError> {
        let text = text.trim();
        let Some(letters) = text.strip_prefix(PREFIX) else {
            let kind = text.split_inclusive('-').next().filter(|kind| {
                let number = kind.strip_prefix("slt").and_then(|kind| kind.strip_suffix('-'));
                number.is_some_and(|n| !n.is_empty() && n.len() < 4 && n.bytes().all(|b| b.is_ascii_digit()))
            });
            return Err(kind.map_or(TokenError::Prefix, |kind| TokenError::NewerVersion(kind.to_owned())));
        };
        let mut values = Vec::with_capacity(TOKEN_LETTERS);
        for letter in letters.chars() {
            let value = ALPHABET.iter().position(|symbol| *symbol as char == letter.to_ascii_lowercase());
            values.push(value.ok_or(TokenError::Character(letter))? as u64);
        }
        if values.len() != TOKEN_LETTERS {
            return Err(TokenError::Length(values.len()));
        }
        let mut bytes = Vec::with_capacity(CONTENT_BYTES + 4);
        for group in values.as_chunks::<8>().0 {
            let bits = group.iter().fold(0u64, |bits, value| bits << 5 | value);
            bytes.extend_from_slice(&bits.to_be_bytes()[3..]);
        }
        let (content, checksum) = bytes.split_at(CONTENT_BYTES);
        if crc32fast::hash(content).to_be_bytes() != checksum {
            return Err(TokenError::Checksum);
        }
        let (mut cluster, mut ca_pin, mut secret) = ([0; 8], [0; 32], [0; 16]);
        cluster.copy_from_slice(&content[..8]);
        ca_pin.copy_from_slice(&content[8..40]);
        secret.copy_from_slice(&content[40..]);
        Ok(JoinToken { cluster: ClusterId(u64::from_be_bytes(cluster)), ca_pin, secret })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn token() -> JoinToken {
        JoinToken {
            cluster: ClusterId(0x0123_4567_89ab_cdef),
            ca_pin: [0xc5; 32],
            secret: *b"sixteen letters!",
        }
    }

    #[test]
    fn token_text_is_stable_and_parses() {
        let text = token().to_string();
        assert_eq!(text.len(), 5 + 96);
        assert_eq!(text.parse(), Ok(token()));
        assert_eq!(format!(" {text}\n").parse(), Ok(token()));
        let expected_text = "slt1-aerukz4jvpg67rofyxc4lrofyxc4lrofyxc4lrofyxc4lrofyxc4lrofyxc4lrofonuxq5dfmvxca3dfor2gk4ttefszvqxs";
        assert_eq!(text, expected_text);
        assert_eq!(format!("{:?}", token()), "JoinToken(cluster 0123456789abcdef)");
    }

    #[test]
    fn every_single_typo_is_detected() {
        let text = token().to_string();
        for index in 5..text.len() {
            for letter in ALPHABET {
                let mut bytes = text.clone().into_bytes();
                if bytes[index] != *letter {
                    bytes[index] = *letter;
                    let typo = String::from_utf8(bytes).unwrap();
                    assert_eq!(typo.parse::<JoinToken>(), Err(TokenError::Checksum), "{typo}");
                }
            }
        }
    }

    #[test]
    fn invalid_tokens_give_specific_errors() {
        let text = token().to_string();
        let parse_error = |text: &str| text.parse::<JoinToken>().unwrap_err();
        assert_eq!(parse_error(""), TokenError::Prefix);
        assert_eq!(parse_error("hello-world"), TokenError::Prefix);
        assert_eq!(parse_error("slt2-abc"), TokenError::NewerVersion("slt2-".into()));
        assert_eq!(parse_error(&text[..100]), TokenError::Length(95));
        assert_eq!(parse_error(&format!("{text}a")), TokenError::Length(97));
        assert_eq!(parse_error(&text.replace("slt1-a", "slt1-ä")), TokenError::Character('ä'));
        assert_eq!(parse_error(&text.replace("slt1-a", "slt1-0")), TokenError::Character('0'));
    }

    proptest! {
        #[test]
        fn parse_never_panics(text in "(slt1-)?\\PC{0,120}", letters in "slt1-[a-z2-7]{96}") {
            // Validity depends on the checksum. This only checks that parsing does not panic.
            prop_assert!(text.parse::<JoinToken>().is_err());
            let _ = letters.parse::<JoinToken>();
        }
    }
}
