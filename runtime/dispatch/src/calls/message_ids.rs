//! The IDs with which clients request the status of their messages.
//!
//! A message and its reply are stored under a *ticket*. If the workload authenticates its callers, the ticket
//! depends on the ID and the sender, so the ID is useless to anyone else. Otherwise the ticket is the ID.

use sha2::{Digest, Sha256};

/// These bits are set in an ID that is bound to its sender. They are also set in its ticket, which therefore
/// cannot be presented as an unbound ID.
const BOUND: u64 = 0xffff << 48;

/// Derives an unguessable message ID from a request ID.
pub fn derive(request: u128, is_bound: bool) -> u64 {
    let id = hash(&request.to_be_bytes());
    if is_bound { id | BOUND } else { id >> 1 }
}

pub fn ticket(id: u64, caller: Option<&str>) -> u64 {
    if id & BOUND != BOUND {
        return id;
    }
    hash(&[&id.to_be_bytes(), caller.unwrap_or_default().as_bytes()].concat()) | BOUND
}

fn hash(bytes: &[u8]) -> u64 {
    let digest: [u8; 32] = Sha256::digest(bytes).into();
    digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}
