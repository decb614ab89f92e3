//! Digests and HMAC.

use hmac::{EagerHash, Hmac, KeyInit, Mac};
use sha2::Digest;

use crate::Job;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashAlgorithm {
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

/// Evaluates `$body` with `$type` as an alias of the type that implements a [`HashAlgorithm`].
macro_rules! with_hash {
    ($hash:expr, $type:ident => $body:expr) => {
        match $hash {
            HashAlgorithm::Sha1 => {
                type $type = sha1::Sha1;
                $body
            }
            HashAlgorithm::Sha256 => {
                type $type = sha2::Sha256;
                $body
            }
            HashAlgorithm::Sha384 => {
                type $type = sha2::Sha384;
                $body
            }
            HashAlgorithm::Sha512 => {
                type $type = sha2::Sha512;
                $body
            }
        }
    };
}
pub(crate) use with_hash;

impl HashAlgorithm {
    pub(crate) fn digest(self, data: &[u8]) -> Vec<u8> {
        with_hash!(self, H => H::digest(data).to_vec())
    }
}

pub fn digest(hash: HashAlgorithm, data: Vec<u8>) -> Job<Vec<u8>> {
    Job::linear(data.len(), move || hash.digest(&data))
}

pub fn hmac(hash: HashAlgorithm, key: Vec<u8>, data: Vec<u8>) -> Job<Vec<u8>> {
    Job::linear(
        key.len() + data.len(),
        move || with_hash!(hash, H => new_hmac::<H>(&key).chain_update(&data).finalize().into_bytes().to_vec()),
    )
}

pub(crate) fn new_hmac<H: EagerHash>(key: &[u8]) -> Hmac<H> {
    Hmac::new_from_slice(key).expect("HMAC accepts keys of any length")
}
