//! Finds the addresses of other nodes, from static lists, DNS and the local network.
//!
//! This crate contains the resolver and multicast DNS. It must not know which nodes actually exist: an
//! address is only a candidate to dial.
//!
//! In reading order: [`SeedSource`] is one value of `--find`. [`SeedResolver`] resolves all of them to
//! addresses. [`own_address`] returns the address at which others reach this machine.

mod lan;
mod own_address;
mod resolver;
mod seed_source;

pub use own_address::own_address;
pub use resolver::{ResolvedSeeds, SeedResolver};
pub use seed_source::{ParseSeedError, SeedSource};
