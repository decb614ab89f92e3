//! Commands that manage tokens and certificates.

pub(super) mod certificates;
pub(super) mod login;
pub(super) mod token;
