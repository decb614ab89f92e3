//! The workloads that a guest addresses: their names, and whether it may send messages to them.

use std::fmt;
use std::sync::Arc;

use shardloom_protocol::environment::{Links, Names};

use crate::guest::Guest;

/// Holds a guest's links, and decides which workloads it may send messages to.
#[derive(Clone)]
pub struct Recipients {
    check: Arc<RecipientCheck>,
    links: Arc<Links>,
}

/// Returns the control-log index at which sending to a workload, given by its full name, is known to be allowed.
type RecipientCheck = dyn Fn(&str) -> Result<u64, RecipientError> + Send + Sync;

/// The reason why a guest cannot send to a workload. The text is shown to the guest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecipientError {
    /// The sender has no grant for the workload.
    #[error("{0}")]
    NotGranted(String),
    /// The workload is not currently deployed.
    #[error("{0}")]
    NotDeployed(String),
}

impl Recipients {
    pub fn new(check: impl Fn(&str) -> Result<u64, RecipientError> + Send + Sync + 'static) -> Recipients {
        Recipients { check: Arc::new(check), links: Arc::default() }
    }

    #[must_use]
    pub fn with_links(self, links: &Links) -> Recipients {
        Recipients { links: Arc::new(links.clone()), ..self }
    }

    /// Returns the control-log index at which sending to `workload` is known to be allowed.
    pub fn check(&self, workload: &str) -> Result<u64, RecipientError> {
        (self.check)(workload)
    }
}

impl Guest {
    pub(crate) fn names(&self) -> Names<'_> {
        Names::new(&self.info.workload, &self.recipients.links)
    }

    /// Returns the full name of a workload that the guest has named, or the reason for the refusal. Every
    /// import that takes a workload must use this, because the node knows only full names.
    pub(crate) fn resolve(&self, name: String) -> Result<String, String> {
        let full_name = self.names().resolve(&name).map_err(|error| error.to_string())?;
        let translated = (full_name != name).then(|| full_name.into_owned());
        Ok(translated.unwrap_or(name))
    }
}

/// Allows every workload.
impl Default for Recipients {
    fn default() -> Recipients {
        Recipients::new(|_| Ok(0))
    }
}

impl fmt::Debug for Recipients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Recipients")
    }
}
