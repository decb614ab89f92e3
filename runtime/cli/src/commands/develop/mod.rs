//! Commands that work on a local project or component.

pub(super) mod build;
pub(super) mod inspect;
pub(super) mod new;
pub(super) mod sdk;
pub(super) mod test_host;
