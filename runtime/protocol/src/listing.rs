//! The peer request for a page of timers or messages.

use serde::{Deserialize, Serialize};

/// A request to list a workload's timers or messages. `Id` identifies one of them within its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest<Id> {
    pub workload: String,
    /// Restricts the list to this key.
    pub key: Option<String>,
    /// Whether to list only dead letters.
    pub given_up: bool,
    /// The key and ID after which to start.
    pub after: Option<(String, Id)>,
    /// Maximum number of results.
    pub limit: usize,
}
