//! Whom a guest may send messages to.

use std::fmt;
use std::sync::Arc;

/// Says whom a workload may send to.
#[derive(Clone)]
pub struct Recipients(Arc<Check>);

/// The entry of the control log up to which it is known that a workload of this name may be sent to, or why it may not.
type Check = dyn Fn(&str) -> Result<u64, String> + Send + Sync;

impl Recipients {
    /// Those that the function lets through.
    pub fn new(check: impl Fn(&str) -> Result<u64, String> + Send + Sync + 'static) -> Recipients {
        Recipients(Arc::new(check))
    }

    /// The entry of the control log up to which it is known that a message may go there.
    ///
    /// # Errors
    /// It may not, in words for whoever has written the guest.
    pub fn check(&self, workload: &str) -> Result<u64, String> {
        (self.0)(workload)
    }
}

/// Everybody.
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
