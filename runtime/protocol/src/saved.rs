//! The workload metadata that a backup saves and a restore reinstates.
//!
//! These types are encoded positionally in the control log, and as JSON in a backup's manifest. Fields are
//! therefore never skipped, and a new field needs a new format level.

use std::collections::BTreeMap;
use std::iter;

use serde::{Deserialize, Serialize};
use shardloom_sharding::canary::CanaryShare;
use shardloom_sharding::ids::ShardId;

use crate::access_rules::AccessRules;
use crate::digest::Digest;
use crate::key_from::KeyFrom;
use crate::layout::{DEFAULT_POOLS, Layout, LayoutRef, PoolLayout};
use crate::workload::{StateScope, WorkloadSpec};

/// The deployment state and metadata that a backup saves for a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SavedWorkloadState {
    /// The workload is deployed.
    Deployed(SavedWorkload),
    /// The workload was undeployed, and its shard-scoped state may remain.
    Undeployed(UndeployedWorkload),
    /// State exists under this name, but nothing else is known.
    Rows,
    /// The workload was undeployed, and its object-scoped state may remain.
    ObjectsLeft(UndeployedWorkload),
    /// The workload was undeployed, and its state keeps these access rules and pools. Requires level 12.
    Protected {
        remains: UndeployedWorkload,
        scope: StateScope,
        rules: Box<AccessRules>,
        pools: Box<PoolLayout>,
    },
}

/// A deployed workload with all its versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedWorkload {
    /// The current version.
    pub current: u64,
    /// The highest version number ever used.
    pub newest: u64,
    /// All retained versions in ascending order, including the current one and the canary.
    pub versions: Vec<SavedVersion>,
    /// The version that replaces the current one on some shards.
    pub canary: Option<SavedCanary>,
    /// The labels that shard owners must have.
    pub require_labels: BTreeMap<String, String>,
}

/// One version of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedVersion {
    pub version: u64,
    /// The version that was current when this one was deployed, and the target of a rollback.
    pub before: Option<u64>,
    #[serde(with = "crate::written_spec")]
    pub spec: WorkloadSpec,
}

/// A version that runs on some shards only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedCanary {
    pub version: u64,
    /// The requested share of all shards.
    pub share: CanaryShare,
    /// The chosen shards, in ascending order.
    pub shards: Vec<ShardId>,
}

/// An undeployed workload whose state may remain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeployedWorkload {
    /// The highest version number ever used.
    pub newest: u64,
    /// The shard function that placed its state, or `None` for the built-in one.
    pub shard_function: Option<Digest>,
    /// The source of its request keys, if known.
    pub key_from: Option<KeyFrom>,
}

impl SavedWorkloadState {
    /// Returns the variant for an undeployed workload with this scope, these rules and these pools.
    pub fn undeployed(
        remains: UndeployedWorkload,
        scope: StateScope,
        rules: AccessRules,
        pools: PoolLayout,
    ) -> SavedWorkloadState {
        match scope {
            _ if !rules.is_default() || !pools.is_default() => SavedWorkloadState::Protected {
                remains,
                scope,
                rules: Box::new(rules),
                pools: Box::new(pools),
            },
            StateScope::Shard => SavedWorkloadState::Undeployed(remains),
            StateScope::Object => SavedWorkloadState::ObjectsLeft(remains),
        }
    }

    /// Returns the metadata of an undeployed workload.
    pub fn remains(&self) -> Option<&UndeployedWorkload> {
        match self {
            SavedWorkloadState::Undeployed(remains)
            | SavedWorkloadState::ObjectsLeft(remains)
            | SavedWorkloadState::Protected { remains, .. } => Some(remains),
            SavedWorkloadState::Deployed(_) | SavedWorkloadState::Rows => None,
        }
    }

    /// Returns the scope of an undeployed workload's remaining state.
    pub fn remaining_scope(&self) -> StateScope {
        match self {
            SavedWorkloadState::ObjectsLeft(_) => StateScope::Object,
            SavedWorkloadState::Protected { scope, .. } => *scope,
            _ => StateScope::Shard,
        }
    }

    /// Returns the access rules of an undeployed workload's remaining state.
    pub fn remaining_rules(&self) -> AccessRules {
        match self {
            SavedWorkloadState::Protected { rules, .. } => AccessRules::clone(rules),
            _ => AccessRules::default(),
        }
    }

    /// Returns the layout of the workload's state.
    pub fn layout(&self) -> LayoutRef<'_> {
        let shard_function = self.remains().and_then(|remains| remains.shard_function);
        match self {
            SavedWorkloadState::Deployed(workload)
                if let Some(current) = workload.version(workload.current) =>
            {
                current.spec.layout()
            }
            SavedWorkloadState::Protected { pools, .. } => LayoutRef { shard_function, pools },
            _ => LayoutRef { shard_function, pools: &DEFAULT_POOLS },
        }
    }

    /// Replaces the layout. A workload of which only rows are known has none.
    pub fn set_layout(&mut self, layout: &Layout) {
        if let SavedWorkloadState::Deployed(workload) = self {
            workload.versions.iter_mut().for_each(|version| version.spec.set_layout(layout));
        } else if let Some(remains) = self.remains() {
            let remains = UndeployedWorkload { shard_function: layout.shard_function, ..remains.clone() };
            let (scope, rules) = (self.remaining_scope(), self.remaining_rules());
            *self = SavedWorkloadState::undeployed(remains, scope, rules, layout.pools.clone());
        }
    }

    /// Returns the components of all versions, possibly with duplicates.
    pub fn components(&self) -> impl Iterator<Item = Digest> {
        let versions = match self {
            SavedWorkloadState::Deployed(workload) => &workload.versions[..],
            _ => &[],
        };
        versions
            .iter()
            .flat_map(|saved| iter::once(saved.spec.component).chain(saved.spec.layout().components()))
    }
}

impl SavedWorkload {
    /// Looks up a retained version.
    pub fn version(&self, version: u64) -> Option<&SavedVersion> {
        self.versions.iter().find(|saved| saved.version == version)
    }

    /// Returns the running versions: the current one and the canary.
    pub fn running(&self) -> impl Iterator<Item = &SavedVersion> {
        let canary = self.canary.as_ref().map(|canary| canary.version);
        self.versions
            .iter()
            .filter(move |saved| saved.version == self.current || Some(saved.version) == canary)
    }

    /// Returns the metadata that remains after the workload is undeployed.
    pub fn undeployed(&self) -> SavedWorkloadState {
        let spec = self.version(self.current).map(|current| &current.spec);
        let remains = UndeployedWorkload {
            newest: self.newest,
            shard_function: spec.and_then(|spec| spec.shard_function),
            key_from: spec.and_then(|spec| Some(spec.http.as_ref()?.key_from.clone())),
        };
        let scope = spec.map_or(StateScope::Shard, |spec| spec.state_scope);
        let rules = spec.map(|spec| AccessRules::new(spec, self.require_labels.clone()));
        let pools = spec.map(|spec| spec.pools.clone()).unwrap_or_default();
        SavedWorkloadState::undeployed(remains, scope, rules.unwrap_or_default(), pools)
    }
}
