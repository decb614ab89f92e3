//! Node identities and connectivity: addresses, joining, and outgoing messages.

pub mod identity;
pub mod join;
pub mod outbox;
pub(crate) mod peer_address;
pub mod peers;
