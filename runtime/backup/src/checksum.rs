//! The checksum of a backup's JSON document, which in turn has the checksums of all other files.
//!
//! The first field, `checksum`, is the SHA-256 digest of the text after it. Release 0.1.0 ignores the field,
//! and does not write it.

use anyhow::ensure;
use sha2::{Digest as _, Sha256};
use shardloom_protocol::digest::Digest;

const FIELD_START: &[u8] = br#"{"checksum":""#;
const VERSION_WITHOUT_CHECKSUM: &str = "0.1.0";

fn first_field(other_fields: &[u8]) -> Vec<u8> {
    let digest = Digest(Sha256::digest(other_fields).into());
    [FIELD_START, digest.to_string().as_bytes(), b"\","].concat()
}

/// Adds the checksum to an encoded object that has at least one field.
pub(crate) fn add(object: &[u8]) -> Vec<u8> {
    [&first_field(&object[1..]), &object[1..]].concat()
}

/// Verifies a document that claims to be written by the version `written_by`.
pub(crate) fn verify(document: &[u8], written_by: &str) -> anyhow::Result<()> {
    let document = document.trim_ascii();
    if written_by == VERSION_WITHOUT_CHECKSUM && !document.starts_with(FIELD_START) {
        return Ok(());
    }
    let parts = document.split_at_checked(first_field(b"").len());
    ensure!(
        parts.is_some_and(|(first, others)| first == first_field(others)),
        "it is corrupt or was edited: its checksum does not match"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::BackupManifest;

    #[test]
    fn detects_every_flipped_bit() {
        let document = add(&serde_json::to_vec_pretty(&BackupManifest::new("c".into(), 0, 1)).unwrap());
        let read = |bytes: &[u8]| verify(bytes, &serde_json::from_slice::<BackupManifest>(bytes)?.written_by);
        read(&document).unwrap();
        for bit in 0..document.len() * 8 {
            let mut damaged = document.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&damaged).is_err(), "bit {bit}");
        }
    }
}
