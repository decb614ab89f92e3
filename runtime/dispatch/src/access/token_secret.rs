//! API token secrets.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use shardloom_control::AccessTokens;

/// The number of random bytes in a secret.
const BYTES: usize = 24;

/// Generates a hex-encoded secret.
pub fn generate() -> Result<String, getrandom::Error> {
    let mut secret = [0; BYTES];
    getrandom::fill(&mut secret)?;
    Ok(HEXLOWER.encode(&secret))
}

/// Returns the digest of a secret, which is stored in the control log.
pub fn digest(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// Returns whether a header value contains an API token anywhere. Proxies join the values of several headers,
/// and users omit the scheme.
pub fn contains_token(value: &[u8], tokens: &AccessTokens) -> bool {
    let parts = value.split(|byte| b" \t,;=\"".contains(byte));
    parts.filter(|word| !word.is_empty()).any(|word| tokens.find_by_digest(&digest(word)).is_some())
}
