//! Workload versions: which one runs on each shard, which are retained for rollbacks, and how both change.
//!
//! A deploy creates a version, which is immutable except for its layout. Only control log entries
//! determine which version a shard runs, so the log index identifies that state. A workload's *activation* is
//! the last index that changed its version on any shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::{Layout, LayoutRef, PoolLayout};
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::canary::CanaryShare;
use shardloom_sharding::ids::ShardId;

use crate::level::{self, FormatLevel};

/// Maximum number of versions retained per workload, including the running ones. This is enough to roll back
/// past a day of bad deploys. It is kept low because each version may have 64 KiB of configuration in the
/// control state.
pub const VERSIONS_RETAINED_MAX: usize = 10;

/// One version of a workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadVersion {
    /// Counts the workload's deploys, including canaries. Numbers are never reused.
    pub version: u64,
    /// The index of the entry that created the version.
    pub deployed: u64,
    /// The version that was current at that time, which is the default rollback target.
    pub before: Option<u64>,
    pub spec: WorkloadSpec,
}

/// A version that runs on only some shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// The canary's version.
    pub tried: Arc<WorkloadVersion>,
    /// The requested share of all shards.
    pub share: CanaryShare,
    /// The shards that run the canary, in ascending order.
    pub shards: Vec<ShardId>,
}

/// A deployed workload and its versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workload {
    /// The version that runs on all shards except the canary's.
    pub current: Arc<WorkloadVersion>,
    /// The index of the entry that made `current` the current version.
    pub since: u64,
    /// The index of the last entry that changed the version on any shard.
    pub activation: u64,
    /// The highest version number so far.
    pub newest: u64,
    /// The version that replaces `current` on some shards.
    pub canary: Option<Canary>,
    /// The retained versions that are not running.
    pub others: BTreeMap<u64, Arc<WorkloadVersion>>,
}

/// A version change other than a plain deploy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionChange {
    /// Runs a new version on a share of the shards.
    Canary { spec: Box<WorkloadSpec>, share: CanaryShare },
    /// Makes the canary the current version on all shards.
    Promote,
    /// Ends the canary or, if there is none, makes an earlier version current.
    RollBack {
        /// The target version, or `None` for the previous one.
        to: Option<u64>,
    },
}

impl VersionChange {
    /// Returns the format level that this change requires.
    pub(crate) fn level(&self) -> FormatLevel {
        match self {
            VersionChange::Canary { spec, .. } => level::required_by_spec(spec),
            VersionChange::Promote | VersionChange::RollBack { .. } => FormatLevel(1),
        }
    }
}

/// Restricts a workload's writes while a new layout is compared with the current one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionLock {
    /// The index of the entry that took the lock.
    pub index: u64,
    /// The new function, or `None` for the built-in one.
    pub candidate: Option<Digest>,
    /// The time after which any write releases the lock, in milliseconds since 1970. It only limits how long
    /// an interrupted deploy makes writes evaluate two functions.
    pub until: u64,
    /// The new pools. Stored in its own snapshot section.
    #[serde(skip)]
    pub pools: PoolLayout,
}

impl FunctionLock {
    pub fn layout(&self) -> LayoutRef<'_> {
        LayoutRef { shard_function: self.candidate, pools: &self.pools }
    }
}

/// The reason why a version change was rejected. Each message says how to proceed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// Only one canary can run at a time.
    #[error(
        "version {version} of {name} is still a canary: first promote it with `shardloom promote {name}`, \
         or roll it back with `shardloom rollback {name}`"
    )]
    CanaryRunning {
        name: String,
        /// The canary's version.
        version: u64,
    },
    /// There is nothing to promote.
    #[error("{name} has no canary: start one with `shardloom deploy FILE --name {name} --canary 5%`")]
    NoCanary { name: String },
    /// The canary would place keys differently from the current version.
    #[error(
        "a canary of {name} cannot change {what}: the two versions would store the same key in different \
         places. Deploy to all shards at once, without --canary"
    )]
    MovesKeys {
        name: String,
        /// The option that must not change.
        what: &'static str,
    },
    /// The requested version is already running.
    #[error("version {version} of {name} is already the current version")]
    IsCurrent { name: String, version: u64 },
    /// The requested or previous version is not retained.
    #[error("{name} has {what} in its history: {}", describe_rollback_targets(.retained))]
    NotRetained {
        name: String,
        /// A description of the missing version.
        what: String,
        /// The versions that are available.
        retained: Vec<u64>,
    },
}

fn describe_rollback_targets(retained_versions: &[u64]) -> String {
    if retained_versions.is_empty() {
        return "there is no other version to roll back to".into();
    }
    let retained_versions: Vec<String> = retained_versions.iter().map(u64::to_string).collect();
    format!("--to accepts one of {}", retained_versions.join(", "))
}

/// Checks that a version can run as a canary alongside the current one. Fails if it would place keys
/// differently.
pub fn check_canary(
    name: &str,
    current: &WorkloadSpec,
    candidate: &WorkloadSpec,
) -> Result<(), VersionError> {
    let key_from = |spec: &WorkloadSpec| spec.http.as_ref().map(|http| http.key_from.clone());
    let moves = |setting| Err(VersionError::MovesKeys { name: name.to_owned(), what: setting });
    if current.shard_function != candidate.shard_function {
        return moves("the shard function");
    }
    if current.pools != candidate.pools {
        return moves("the pools");
    }
    if key_from(current) != key_from(candidate) {
        return moves("--key-from");
    }
    if current.state_scope != candidate.state_scope {
        return moves("--state-scope");
    }
    Ok(())
}

impl Workload {
    /// Creates a workload that is not currently deployed. `newest` is the last version that its name ever
    /// had.
    pub fn new(newest: u64, index: u64, spec: WorkloadSpec) -> Workload {
        let version = newest + 1;
        let current = Arc::new(WorkloadVersion { version, deployed: index, before: None, spec });
        Workload {
            current,
            since: index,
            activation: index,
            newest: version,
            canary: None,
            others: BTreeMap::new(),
        }
    }

    /// Deploys a new version to all shards. Fails while a canary is running.
    pub fn deploy(&mut self, name: &str, index: u64, spec: WorkloadSpec) -> Result<u64, VersionError> {
        self.check_no_canary(name)?;
        let next = self.new_version(index, spec);
        self.make_current(index, next);
        // A rollback must not discard the history that is needed to repair the damage.
        let history_seconds = self.current.spec.history_seconds;
        for other in self.others.values_mut().filter(|other| other.spec.history_seconds != history_seconds) {
            Arc::make_mut(other).spec.history_seconds = history_seconds;
        }
        Ok(self.newest)
    }

    /// Deploys a new version to the given shards. Fails if a canary is already running, or if the version
    /// cannot be a canary.
    pub fn start_canary(
        &mut self,
        name: &str,
        index: u64,
        spec: WorkloadSpec,
        share: CanaryShare,
        shards: Vec<ShardId>,
    ) -> Result<u64, VersionError> {
        self.check_no_canary(name)?;
        check_canary(name, &self.current.spec, &spec)?;
        let version = self.new_version(index, spec);
        self.canary = Some(Canary { tried: version, share, shards });
        self.activation = index;
        self.prune_versions();
        Ok(self.newest)
    }

    /// Makes the canary the current version.
    pub fn promote(&mut self, name: &str, index: u64) -> Result<u64, VersionError> {
        let Some(canary) = self.canary.take() else {
            return Err(VersionError::NoCanary { name: name.to_owned() });
        };
        self.make_current(index, canary.tried);
        Ok(self.current.version)
    }

    /// Returns the version that a rollback would make current. If the rollback ends a canary, that is the
    /// current version. Fails if the target is already current on all shards, or is not retained.
    pub fn rollback_target(
        &self,
        name: &str,
        target_version: Option<u64>,
    ) -> Result<Arc<WorkloadVersion>, VersionError> {
        let (current, name) = (&self.current, name.to_owned());
        if self.canary.is_some() {
            return match target_version.is_none_or(|target_version| target_version == current.version) {
                true => Ok(Arc::clone(current)),
                false => self.check_no_canary(&name).map(|()| Arc::clone(current)),
            };
        }
        if target_version == Some(current.version) {
            return Err(VersionError::IsCurrent { name, version: current.version });
        }
        let target =
            target_version.or(current.before).and_then(|target_version| self.others.get(&target_version));
        target.cloned().ok_or_else(|| {
            let description = match target_version.or(current.before) {
                Some(version) => format!("no version {version}"),
                None => format!("no version before version {}", current.version),
            };
            VersionError::NotRetained {
                name,
                what: description,
                retained: self.others.keys().copied().collect(),
            }
        })
    }

    /// Ends the canary, or rolls back to an earlier version, and returns the resulting current version. Fails
    /// in the same cases as [`Workload::rollback_target`].
    pub fn roll_back(
        &mut self,
        name: &str,
        index: u64,
        target_version: Option<u64>,
    ) -> Result<u64, VersionError> {
        let target = self.rollback_target(name, target_version)?;
        if let Some(canary) = self.canary.take() {
            self.others.insert(canary.tried.version, canary.tried);
            self.activation = index;
            self.prune_versions();
        } else {
            self.others.remove(&target.version);
            self.make_current(index, target);
        }
        Ok(self.current.version)
    }

    /// Sets the layout of all retained versions.
    pub(crate) fn set_layout(&mut self, layout: &Layout) {
        let canary = self.canary.as_mut().map(|canary| &mut canary.tried);
        for version in self.others.values_mut().chain([&mut self.current]).chain(canary) {
            Arc::make_mut(version).spec.set_layout(layout);
        }
    }

    /// Returns all retained versions, in ascending order.
    pub fn retained_versions(&self) -> Vec<Arc<WorkloadVersion>> {
        let canary_version = self.canary.as_ref().map(|canary| &canary.tried);
        let mut versions: Vec<_> =
            self.others.values().chain([&self.current]).chain(canary_version).cloned().collect();
        versions.sort_unstable_by_key(|versions| versions.version);
        versions
    }

    fn check_no_canary(&self, name: &str) -> Result<(), VersionError> {
        match &self.canary {
            Some(canary) => {
                Err(VersionError::CanaryRunning { name: name.to_owned(), version: canary.tried.version })
            }
            None => Ok(()),
        }
    }

    fn new_version(&mut self, index: u64, spec: WorkloadSpec) -> Arc<WorkloadVersion> {
        self.newest += 1;
        let previous_version = Some(self.current.version);
        Arc::new(WorkloadVersion { version: self.newest, deployed: index, before: previous_version, spec })
    }

    fn make_current(&mut self, index: u64, next: Arc<WorkloadVersion>) {
        let last = std::mem::replace(&mut self.current, next);
        self.others.insert(last.version, last);
        (self.since, self.activation) = (index, index);
        self.prune_versions();
    }

    /// Drops the oldest versions that exceed the limit, but never the default rollback target.
    fn prune_versions(&mut self) {
        let running_count = 1 + usize::from(self.canary.is_some());
        while self.others.len() + running_count > VERSIONS_RETAINED_MAX {
            let oldest = self.others.keys().find(|version| Some(**version) != self.current.before);
            let Some(oldest) = oldest.copied() else { return };
            self.others.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::key_from::KeyFrom;
    use shardloom_protocol::workload::{BodyMode, HttpSpec, InstanceReuse};

    use super::*;

    fn spec(component: u8) -> WorkloadSpec {
        WorkloadSpec::new(Digest([component; 32]))
    }

    fn half() -> CanaryShare {
        "50%".parse().unwrap()
    }

    fn odd_shards() -> Vec<ShardId> {
        vec![ShardId(1), ShardId(3)]
    }

    fn retained_numbers(workload: &Workload) -> Vec<u64> {
        workload.retained_versions().iter().map(|retained| retained.version).collect()
    }

    #[test]
    fn rollback_targets_previous_current_version() {
        let mut workload = Workload::new(0, 10, spec(1));
        assert_eq!(workload.deploy("w", 11, spec(2)), Ok(2));
        assert_eq!(workload.roll_back("w", 12, None), Ok(1));
        assert_eq!((workload.current.deployed, workload.since, workload.activation), (10, 12, 12));
        assert_eq!(workload.deploy("w", 13, spec(3)), Ok(3), "2 is not given again");
        assert_eq!(workload.roll_back("w", 14, None), Ok(1), "2 was left for good reason");
        assert_eq!(workload.roll_back("w", 15, Some(2)), Ok(2));
        assert_eq!(workload.current.spec, spec(2));
        assert_eq!(retained_numbers(&workload), [1, 2, 3]);
    }

    #[test]
    fn rollback_error_lists_available_versions() {
        let mut workload = Workload::new(0, 10, spec(1));
        let rejection = workload.roll_back("w", 11, None).unwrap_err().to_string();
        assert!(rejection.contains("no version before version 1"), "{rejection}");
        workload.deploy("w", 12, spec(2)).unwrap();
        let before = workload.clone();
        let rejection = workload.roll_back("w", 13, Some(7)).unwrap_err().to_string();
        assert!(
            rejection.contains("no version 7") && rejection.contains("--to accepts one of 1"),
            "{rejection}"
        );
        assert!(matches!(workload.roll_back("w", 13, Some(2)), Err(VersionError::IsCurrent { .. })));
        assert_eq!(workload, before);
    }

    #[test]
    fn pruning_keeps_rollback_target() {
        let mut workload = Workload::new(0, 1, spec(1));
        for version in 2..=10 {
            assert_eq!(workload.deploy("w", version, spec(version as u8)), Ok(version));
        }
        assert_eq!(workload.roll_back("w", 11, Some(1)), Ok(1));
        assert_eq!(workload.deploy("w", 12, spec(11)), Ok(11));
        assert_eq!(retained_numbers(&workload), [1, 3, 4, 5, 6, 7, 8, 9, 10, 11]);
        workload.start_canary("w", 13, spec(12), half(), odd_shards()).unwrap();
        assert_eq!(retained_numbers(&workload).len(), VERSIONS_RETAINED_MAX);
        assert_eq!((workload.roll_back("w", 14, None), workload.roll_back("w", 15, None)), (Ok(11), Ok(1)));
        assert_eq!(retained_numbers(&workload).len(), VERSIONS_RETAINED_MAX);
    }

    #[test]
    fn canary_blocks_other_version_changes() {
        let mut workload = Workload::new(0, 10, spec(1));
        assert!(matches!(workload.promote("w", 11), Err(VersionError::NoCanary { .. })));
        assert_eq!(workload.start_canary("w", 11, spec(2), half(), odd_shards()), Ok(2));
        assert_eq!((workload.current.version, workload.since, workload.activation), (1, 10, 11));
        let before = workload.clone();
        assert!(matches!(
            workload.deploy("w", 12, spec(3)),
            Err(VersionError::CanaryRunning { version: 2, .. })
        ));
        assert!(workload.start_canary("w", 12, spec(3), half(), odd_shards()).is_err());
        assert!(workload.roll_back("w", 12, Some(2)).is_err());
        assert_eq!(workload, before);

        assert_eq!(workload.roll_back("w", 13, None), Ok(1));
        assert_eq!((&workload.canary, workload.since, workload.activation), (&None, 10, 13));
        assert_eq!(workload.start_canary("w", 14, spec(3), half(), odd_shards()), Ok(3));
        assert_eq!(workload.promote("w", 15), Ok(3));
        assert_eq!((&workload.canary, workload.since, workload.activation), (&None, 15, 15));
        assert_eq!(workload.roll_back("w", 16, None), Ok(1));
        assert_eq!(retained_numbers(&workload), [1, 2, 3]);
    }

    #[test]
    fn canary_must_keep_key_placement() {
        let http = |key_from: KeyFrom, reuse| WorkloadSpec {
            http: Some(HttpSpec { key_from, reuse, bodies: BodyMode::default() }),
            ..spec(1)
        };
        let key_from = |text: &str| text.parse::<KeyFrom>().unwrap();
        let plain_spec = http(key_from("path:1"), InstanceReuse::Never);
        assert_eq!(check_canary("w", &plain_spec, &http(key_from("path:1"), InstanceReuse::Always)), Ok(()));
        let function = WorkloadSpec { shard_function: Some(Digest([9; 32])), ..spec(1) };
        for (current, candidate) in [
            (&spec(1), &function),
            (&plain_spec, &http(key_from("path:2"), InstanceReuse::Never)),
            (&spec(1), &plain_spec),
        ] {
            assert!(matches!(check_canary("w", current, candidate), Err(VersionError::MovesKeys { .. })));
        }
    }
}
