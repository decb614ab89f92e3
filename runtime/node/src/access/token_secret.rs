//! Secrets of tokens of the API.

use sha2::{Digest, Sha256};
use shardloom_control::AccessTokens;

/// Random bytes of one.
const BYTES: usize = 24;

/// Draws one, in hexadecimal digits.
///
/// # Errors
/// The system has no random numbers.
pub(crate) fn draw() -> Result<String, getrandom::Error> {
    let mut secret = [0; BYTES];
    getrandom::fill(&mut secret)?;
    Ok(secret.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// What the control log keeps of one.
pub(crate) fn digest(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// Whether the value of a header has a token of the API in it, in whatever form and company: proxies join the
/// values of several headers, and people forget the scheme.
pub(crate) fn shows_token(value: &[u8], tokens: &AccessTokens) -> bool {
    let words = value.split(|byte| b" \t,;=\"".contains(byte));
    words.filter(|word| !word.is_empty()).any(|word| tokens.holder(&digest(word)).is_some())
}
