//! Sealing a secret: ChaCha20-Poly1305, by a key that seals nothing else.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use shardloom_control::Sealed;
use shardloom_protocol::secret_keys::SecretKey;

/// Draws a key.
///
/// # Errors
/// The system has no random numbers.
pub fn draw() -> Result<SecretKey, getrandom::Error> {
    let (mut id, mut bytes) = ([0; 8], [0; 32]);
    getrandom::fill(&mut id)?;
    getrandom::fill(&mut bytes)?;
    Ok(SecretKey { id: u64::from_le_bytes(id), bytes })
}

/// Seals a value, for this workload and name alone; none if it cannot.
pub fn seal(key: &SecretKey, (workload, name): (&str, &str), value: &str) -> Option<Sealed> {
    let mut bytes = value.as_bytes().to_vec();
    let sealing = cipher(&key.bytes)?;
    sealing.seal_in_place_append_tag(only_nonce(), Aad::from(place(workload, name)), &mut bytes).ok()?;
    Some(Sealed { key: key.id, bytes })
}

/// Opens what [`seal`] has made; none if it was made by another key, or for another place.
pub fn open(key: &[u8; 32], (workload, name): (&str, &str), sealed: &Sealed) -> Option<String> {
    let mut bytes = sealed.bytes.clone();
    let value =
        cipher(key)?.open_in_place(only_nonce(), Aad::from(place(workload, name)), &mut bytes).ok()?;
    String::from_utf8(value.to_vec()).ok()
}

fn cipher(key: &[u8; 32]) -> Option<LessSafeKey> {
    Some(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).ok()?))
}

/// A nonce must not come twice under one key, and each key is used once.
fn only_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Neither has a zero byte in it.
fn place(workload: &str, name: &str) -> Vec<u8> {
    [workload.as_bytes(), &[0], name.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_opens_in_its_place_alone_and_does_not_show() {
        let key = draw().unwrap();
        let sealed = seal(&key, ("shop", "password"), "hunter2 hunter2").unwrap();
        assert!(!sealed.bytes.windows(7).any(|window| window == b"hunter2"));
        assert_eq!(open(&key.bytes, ("shop", "password"), &sealed).as_deref(), Some("hunter2 hunter2"));
        assert_eq!(open(&key.bytes, ("other", "password"), &sealed), None);
        assert_eq!(open(&draw().unwrap().bytes, ("shop", "password"), &sealed), None);
    }
}
