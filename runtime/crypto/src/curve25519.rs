//! Ed25519 signatures and X25519 key agreement.

use curve25519_dalek::MontgomeryPoint;
use curve25519_dalek::traits::IsIdentity;
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};

use crate::{Error, Job, Result};

pub fn ed25519_public_key(private_key: Vec<u8>) -> Job<Result<Vec<u8>>> {
    Job::short(move || Ok(SigningKey::from_bytes(&to_key(&private_key)?).verifying_key().to_bytes().to_vec()))
}

pub fn ed25519_sign(private_key: Vec<u8>, data: Vec<u8>) -> Job<Result<Vec<u8>>> {
    Job::linear(data.len(), move || {
        Ok(SigningKey::from_bytes(&to_key(&private_key)?).sign(&data).to_bytes().to_vec())
    })
}

pub fn ed25519_verify(public_key: Vec<u8>, data: Vec<u8>, signature: Vec<u8>) -> Job<Result<bool>> {
    Job::linear(data.len(), move || {
        let key = VerifyingKey::from_bytes(&to_key(&public_key)?);
        Ok(key.and_then(|key| key.verify_strict(&data, &Signature::from_slice(&signature)?)).is_ok())
    })
}

pub fn x25519_public_key(private_key: Vec<u8>) -> Job<Result<Vec<u8>>> {
    Job::short(move || Ok(MontgomeryPoint::mul_base_clamped(to_key(&private_key)?).to_bytes().to_vec()))
}

pub fn x25519(private_key: Vec<u8>, public_key: Vec<u8>) -> Job<Result<Vec<u8>>> {
    Job::short(move || {
        let secret = MontgomeryPoint(to_key(&public_key)?).mul_clamped(to_key(&private_key)?);
        if secret.is_identity() {
            return Err(Error::InvalidKey("the X25519 public key has small order".into()));
        }
        Ok(secret.to_bytes().to_vec())
    })
}

fn to_key(bytes: &[u8]) -> Result<[u8; 32]> {
    bytes.try_into().map_err(|_| Error::InvalidKey("an Ed25519 or X25519 key must have 32 bytes".into()))
}
