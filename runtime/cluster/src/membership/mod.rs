//! Membership: admitting nodes, keeping their records in the control log current, and detecting removal.

pub mod addresses;
pub mod admission;
pub mod invitation;
pub mod upkeep;
