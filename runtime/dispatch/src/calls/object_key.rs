//! Validates object keys and message keys, both of which are embedded in row keys.

use shardloom_objects::object::KEY_BYTES_MAX;

use crate::problem::{Code, Problem};

/// Checks that a call's key can identify an object or receive a message.
pub fn check(key: &str) -> Result<(), Problem> {
    if key.len() > KEY_BYTES_MAX {
        let message = format!(
            "the key is {} bytes long; the limit for objects and messages is {KEY_BYTES_MAX}",
            key.len()
        );
        return Err(Problem::new(Code::KeyTooLarge, message));
    }
    if key.contains('\0') {
        return Err(Problem::new(Code::BadRequest, "an object or message key must not contain a NUL byte"));
    }
    Ok(())
}
