//! Validates idempotency keys. [`shardloom_objects::replies`] stores their replies.

use shardloom_host::fields;
pub use shardloom_objects::replies::HEADER;

use crate::problem::{Code, Problem};

/// The maximum key length in bytes, which fits any key that clients generate.
pub const KEY_BYTES_MAX: usize = 255;

/// Validates the request's idempotency key, if it has one. Fails with `bad-request`.
pub fn check(headers: &[(String, String)]) -> Result<(), Problem> {
    // Count the bytes that the client sent: as text, each byte of a value that is not UTF-8 takes three.
    let keys = headers.iter().filter(|(name, _)| name == HEADER);
    let mut keys = keys.map(|(_, value)| fields::to_bytes(value).len());
    match (keys.next(), keys.next()) {
        (None, _) => Ok(()),
        (Some(1..=KEY_BYTES_MAX), None) => Ok(()),
        (Some(_), None) => {
            Err(Problem::new(Code::BadRequest, format!("{HEADER} must be 1 to {KEY_BYTES_MAX} bytes long")))
        }
        (Some(_), Some(_)) => {
            Err(Problem::new(Code::BadRequest, format!("{HEADER} is given more than once")))
        }
    }
}
