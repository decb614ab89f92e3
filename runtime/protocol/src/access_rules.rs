//! A workload's access rules. They belong to its state, so they outlast versions, undeploys and restores, and
//! only a deploy that states a weaker rule can weaken them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::admission::{AuthMode, KeyLimit};
use crate::workload::WorkloadSpec;

/// Encoded by position in the control log and in snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRules {
    pub callers: AuthMode,
    pub key_limits: Vec<KeyLimit>,
    /// Excludes the methods that only the component makes internal.
    pub host_only: BTreeSet<String>,
    pub require_labels: BTreeMap<String, String>,
    /// The Durable Object classes that may have objects.
    pub classes: BTreeSet<String>,
}

impl AccessRules {
    pub fn new(spec: &WorkloadSpec, require_labels: BTreeMap<String, String>) -> AccessRules {
        AccessRules {
            callers: spec.callers.clone(),
            key_limits: spec.key_limits.clone(),
            host_only: spec.stated_host_only.as_ref().unwrap_or(&spec.host_only).clone(),
            require_labels,
            classes: spec.object_classes().map(str::to_owned).collect(),
        }
    }

    pub fn is_default(&self) -> bool {
        *self == AccessRules::default()
    }

    /// Adds the restrictions of `current` to these rules. Where the two conflict, `current` decides.
    pub fn keep(&mut self, current: &AccessRules) {
        if !self.callers.is_within(&current.callers) {
            self.callers.clone_from(&current.callers);
        }
        for limit in &current.key_limits {
            if !self.key_limits.contains(limit) {
                self.key_limits.push(limit.clone());
            }
        }
        self.host_only.extend(current.host_only.iter().cloned());
        self.require_labels.extend(current.require_labels.clone());
    }

    /// Changes an earlier version, so that it admits no call that these rules refuse.
    pub fn restrict(&self, spec: &mut WorkloadSpec) {
        let mut rules = AccessRules::new(spec, BTreeMap::new());
        rules.keep(self);
        spec.callers = rules.callers;
        spec.host_only.extend(rules.host_only.iter().cloned());
        if let Some(stated) = &mut spec.stated_host_only {
            *stated = rules.host_only;
        }
        if !spec.is_gateway() {
            spec.key_limits = rules.key_limits;
        }
    }
}
