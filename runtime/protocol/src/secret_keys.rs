//! The keys that decrypt workload secrets, as nodes exchange them. They are never written to a log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An encryption key and its ID.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretKey {
    /// The ID by which secrets refer to the key.
    pub id: u64,
    pub bytes: [u8; 32],
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey({:016x})", self.id)
    }
}
