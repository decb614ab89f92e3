//! What a cluster knows of the names of workloads: a backup keeps it, and a restore brings it back.
//!
//! The same types stand in the control log, encoded by position, and in the manifest of a backup as JSON:
//! their fields are never left out, and new ones need a level of formats.

use std::collections::BTreeMap;
use std::iter;

use serde::{Deserialize, Serialize};
use shardloom_sharding::canary::Share;
use shardloom_sharding::ids::ShardId;

use crate::digest::Digest;
use crate::key_from::KeyFrom;
use crate::workload::{StateScope, WorkloadSpec};

/// What is known of a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeptName {
    /// It is deployed.
    Deployed(KeptWorkload),
    /// It was deployed, and its state may be there still.
    Undeployed(LeftName),
    /// There is state of it, and nothing else is known.
    Rows,
    /// It was deployed, and its state, which may be there still, was one for each key.
    ObjectsLeft(LeftName),
}

/// A workload that is deployed, with all its versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptWorkload {
    /// The version that is current.
    pub current: u64,
    /// The highest version that there has been.
    pub newest: u64,
    /// All versions that are kept, the current one and the canary included, ascending.
    pub versions: Vec<KeptVersion>,
    /// What runs on some shards in place of the current version.
    pub canary: Option<KeptCanary>,
    /// The labels that it asks of the owners of shards.
    pub require_labels: BTreeMap<String, String>,
}

/// One version of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptVersion {
    /// Its number.
    pub version: u64,
    /// The version that was current when it was deployed: a rollback goes there.
    pub before: Option<u64>,
    /// What it consists of.
    #[serde(with = "crate::written_spec")]
    pub spec: WorkloadSpec,
}

/// A version that runs on some shards only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptCanary {
    /// Its number.
    pub version: u64,
    /// The part of all shards that was asked for.
    pub share: Share,
    /// The shards, ascending.
    pub shards: Vec<ShardId>,
}

/// A name that is not deployed, and may have left state behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftName {
    /// The highest version that there has been.
    pub newest: u64,
    /// The shard function by which its state lies where it is; none: the built-in one.
    pub shard_function: Option<Digest>,
    /// Where its requests had their keys, as far as that is known.
    pub key_from: Option<KeyFrom>,
}

impl KeptName {
    /// A name that is not deployed, with the scope that its state had.
    pub fn undeployed(left: LeftName, scope: StateScope) -> KeptName {
        match scope {
            StateScope::Shard => KeptName::Undeployed(left),
            StateScope::Object => KeptName::ObjectsLeft(left),
        }
    }

    /// The scope of the state that it has left, if it is not deployed.
    pub fn scope_left(&self) -> StateScope {
        if matches!(self, KeptName::ObjectsLeft(_)) { StateScope::Object } else { StateScope::Shard }
    }

    /// The components of all its versions; one may come twice.
    pub fn components(&self) -> impl Iterator<Item = Digest> {
        let versions = match self {
            KeptName::Deployed(workload) => &workload.versions[..],
            KeptName::Undeployed(_) | KeptName::ObjectsLeft(_) | KeptName::Rows => &[],
        };
        versions.iter().flat_map(|kept| iter::once(kept.spec.component).chain(kept.spec.shard_function))
    }
}

impl KeptWorkload {
    /// A version that is kept.
    pub fn version(&self, version: u64) -> Option<&KeptVersion> {
        self.versions.iter().find(|kept| kept.version == version)
    }

    /// The versions that run: the current one, and the canary.
    pub fn running(&self) -> impl Iterator<Item = &KeptVersion> {
        let canary = self.canary.as_ref().map(|canary| canary.version);
        self.versions.iter().filter(move |kept| kept.version == self.current || Some(kept.version) == canary)
    }

    /// What is left of it once it is not deployed.
    pub fn undeployed(&self) -> KeptName {
        let spec = self.version(self.current).map(|current| &current.spec);
        let left = LeftName {
            newest: self.newest,
            shard_function: spec.and_then(|spec| spec.shard_function),
            key_from: spec.and_then(|spec| Some(spec.http.as_ref()?.key_from.clone())),
        };
        KeptName::undeployed(left, spec.map_or(StateScope::Shard, |spec| spec.state_scope))
    }
}
