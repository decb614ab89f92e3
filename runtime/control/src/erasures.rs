//! Maps workloads to the namespaces of their rows. A workload whose state is deleted starts over in a new
//! namespace.
//!
//! The old state therefore disappears on every node at one control log entry, however long it takes to remove
//! its rows. A late write to the old namespace is never read.
//!
//! ```text
//! name              until its state is deleted for the first time
//! name:INDEX        from then on, with the control-log index of the last deletion, or the number of the last
//!                   restore that replaced its state
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Separates the name from the index. Workload names cannot contain it.
const SEPARATOR: char = ':';

/// The workloads whose state has ever been deleted, each with the control log index of its last deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasures(BTreeMap<String, u64>);

impl Erasures {
    /// Records that the workload's state was deleted at `index`.
    pub fn erase(&mut self, name: String, index: u64) {
        self.0.insert(name, index);
    }

    /// Records the deletion that created a namespace, in case its control log entry is lost.
    pub fn infer_from(&mut self, namespace: &str) {
        let (name, index) = (workload_of_namespace(namespace), created_at(namespace));
        if index > self.last(name) {
            self.erase(name.to_owned(), index);
        }
    }

    /// Returns the workloads whose state was deleted, each with the index of its last deletion.
    pub fn all(&self) -> &BTreeMap<String, u64> {
        &self.0
    }

    /// Returns whether no state was ever deleted, in which case each workload's namespace is its name.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the index of the last deletion of a workload's state, or 0 if there was none.
    pub fn last(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Returns the namespace that holds a workload's rows.
    pub fn namespace<'a>(&self, name: &'a str) -> Cow<'a, str> {
        match self.last(name) {
            0 => Cow::Borrowed(name),
            index => Cow::Owned(format!("{name}{SEPARATOR}{index}")),
        }
    }

    /// Returns the workload that owns a namespace, or `None` if that state was deleted.
    pub fn owner<'a>(&self, namespace: &'a str) -> Option<&'a str> {
        let name = workload_of_namespace(namespace);
        (self.namespace(name) == namespace).then_some(name)
    }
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
