//! Maps workloads to the namespaces of their rows. A workload whose state is deleted starts over in a new
//! namespace.
//!
//! The old state therefore disappears on every node at one control log entry, however long it takes to remove
//! its rows. A late write to the old namespace is never read.
//!
//! ```text
//! name              until its state is deleted for the first time
//! name:INDEX        from then on, with the control-log index of the last deletion, or the number of the last
//!                   restore that replaced its state or reshard that moved it
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Separates the name from the index. Workload names cannot contain it.
const SEPARATOR: char = ':';

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasures {
    /// The workloads whose state has ever been deleted, each with the control log index of its last deletion.
    deleted: BTreeMap<String, u64>,
    /// The workloads whose state was moved since then, each with the number of its namespace. Calls and
    /// messages outlast such a move. Stored in its own snapshot section.
    #[serde(skip)]
    pub relocated: BTreeMap<String, u64>,
}

impl Erasures {
    /// Records that the workload's state was deleted at `index`.
    pub fn erase(&mut self, name: String, index: u64) {
        self.relocated.remove(&name);
        self.deleted.insert(name, index);
    }

    /// Records that the workload's state continues in the namespace with this number.
    pub fn relocate(&mut self, name: String, number: u64) {
        self.relocated.insert(name, number);
    }

    /// Returns the number of the namespace that holds a workload's rows. It never decreases.
    pub fn generation(&self, name: &str) -> u64 {
        self.relocated.get(name).copied().unwrap_or_else(|| self.last(name))
    }

    /// Records the deletion that created a namespace, in case its control log entry is lost.
    pub fn infer_from(&mut self, namespace: &str) {
        let (name, index) = (workload_of_namespace(namespace), created_at(namespace));
        if index > self.generation(name) {
            self.erase(name.to_owned(), index);
        }
    }

    /// Returns the workloads whose state was deleted, each with the index of its last deletion.
    pub fn all(&self) -> &BTreeMap<String, u64> {
        &self.deleted
    }

    /// Returns whether no state was ever deleted or moved. Each workload's namespace is then its name.
    pub fn is_empty(&self) -> bool {
        self.deleted.is_empty() && self.relocated.is_empty()
    }

    /// Returns the index of the last deletion of a workload's state, or 0 if there was none.
    pub fn last(&self, name: &str) -> u64 {
        self.deleted.get(name).copied().unwrap_or(0)
    }

    /// Returns the namespace that holds a workload's rows.
    pub fn namespace<'a>(&self, name: &'a str) -> Cow<'a, str> {
        match self.generation(name) {
            0 => Cow::Borrowed(name),
            index => Cow::Owned(numbered_namespace(name, index)),
        }
    }

    /// Returns the workload that owns a namespace, or `None` if that state was deleted.
    pub fn owner<'a>(&self, namespace: &'a str) -> Option<&'a str> {
        let name = workload_of_namespace(namespace);
        (self.namespace(name) == namespace).then_some(name)
    }
}

pub fn numbered_namespace(name: &str, number: u64) -> String {
    format!("{name}{SEPARATOR}{number}")
}

/// Returns the index of the entry that created a namespace, or 0 for a workload's first namespace.
pub(crate) fn created_at(namespace: &str) -> u64 {
    namespace.split_once(SEPARATOR).and_then(|(_, index)| index.parse().ok()).unwrap_or(0)
}

/// Returns the name of the workload that a namespace belongs to, or used to belong to.
pub fn workload_of_namespace(namespace: &str) -> &str {
    namespace.split_once(SEPARATOR).map_or(namespace, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_changes_namespace() {
        let mut erasures = Erasures::default();
        assert_eq!((erasures.namespace("w"), erasures.owner("w")), ("w".into(), Some("w")));
        erasures.erase("w".into(), 7);
        assert_eq!(erasures.namespace("w"), "w:7");
        assert_eq!((erasures.owner("w"), erasures.owner("w:7")), (None, Some("w")));
        erasures.erase("w".into(), 12);
        assert_eq!(["w", "w:7", "w:12", "w:13"].map(|at| erasures.owner(at)), [None, None, Some("w"), None]);
        assert_eq!(["w", "w:7", "v"].map(workload_of_namespace), ["w", "w", "v"]);
        assert_eq!(erasures.owner("v"), Some("v"), "of another name");
    }
}
