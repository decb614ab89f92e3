//! Encrypts secrets with ChaCha20-Poly1305, using a separate key for each value.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use shardloom_control::SealedValue;
use shardloom_protocol::secret_keys::SecretKey;

/// Generates a random key.
pub fn generate_key() -> Result<SecretKey, getrandom::Error> {
    let (mut id, mut bytes) = ([0; 8], [0; 32]);
    getrandom::fill(&mut id)?;
    getrandom::fill(&mut bytes)?;
    Ok(SecretKey { id: u64::from_le_bytes(id), bytes })
}

/// Encrypts a value and binds it to this workload and name. Returns `None` on failure.
pub fn encrypt(key: &SecretKey, workload: &str, name: &str, value: &str) -> Option<SealedValue> {
    let mut bytes = value.as_bytes().to_vec();
    let aead = cipher(&key.bytes)?;
    aead.seal_in_place_append_tag(only_nonce(), Aad::from(associated_data(workload, name)), &mut bytes)
        .ok()?;
    Some(SealedValue { key: key.id, bytes })
}

/// Decrypts the output of [`encrypt`]. Returns `None` if the key, workload or name does not match.
pub fn decrypt(key: &[u8; 32], workload: &str, name: &str, sealed_value: &SealedValue) -> Option<String> {
    let mut bytes = sealed_value.bytes.clone();
    let value = cipher(key)?
        .open_in_place(only_nonce(), Aad::from(associated_data(workload, name)), &mut bytes)
        .ok()?;
    String::from_utf8(value.to_vec()).ok()
}

fn cipher(key: &[u8; 32]) -> Option<LessSafeKey> {
    Some(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).ok()?))
}

/// A constant nonce is safe because each key encrypts only one value.
fn only_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Unambiguous, because neither part contains a zero byte.
fn associated_data(workload: &str, name: &str) -> Vec<u8> {
    [workload.as_bytes(), &[0], name.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decrypts_only_with_matching_context() {
        let key = generate_key().unwrap();
        let sealed_value = encrypt(&key, "shop", "password", "hunter2 hunter2").unwrap();
        assert!(!sealed_value.bytes.windows(7).any(|window| window == b"hunter2"));
        assert_eq!(
            decrypt(&key.bytes, "shop", "password", &sealed_value).as_deref(),
            Some("hunter2 hunter2")
        );
        assert_eq!(decrypt(&key.bytes, "other", "password", &sealed_value), None);
        assert_eq!(decrypt(&generate_key().unwrap().bytes, "shop", "password", &sealed_value), None);
    }
}
