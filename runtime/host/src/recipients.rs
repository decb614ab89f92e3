//! The workloads that a guest addresses: their names, and whether it may send messages to them.

use std::fmt;
use std::sync::Arc;

use shardloom_protocol::environment::Links;

/// Holds a guest's links, and decides which workloads it may send messages to.
#[derive(Clone)]
pub struct Recipients {
    check: Arc<RecipientCheck>,
    pub(crate) links: Arc<Links>,
}

/// Returns the control-log index at which sending to a workload, given by its full name, is known to be
/// allowed.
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
