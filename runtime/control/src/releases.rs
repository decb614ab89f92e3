//! Applications and their releases. A release names one version of each workload of an application.
//!
//! The invariant: an entry that creates a release, or makes one current, leaves every workload of that
//! release at its version, or changes nothing. A workload can still be changed on its own. The next deploy
//! records such a mix as a release first, so that a rollback returns to what was running.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::author::Author;
use crate::versions::WorkloadVersion;

/// Maximum number of releases retained per application. Most releases change few workloads, so this exceeds
/// the number of retained versions.
pub const RELEASES_RETAINED_MAX: usize = 50;

/// The applications, by the name of their gateway.
pub type Applications = BTreeMap<String, Arc<Application>>;

/// The version of each workload of a release.
pub type ReleaseVersions = BTreeMap<String, VersionId>;

/// Identifies a version. A restore can bring back a number that was used for another component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionId {
    pub version: u64,
    pub component: Digest,
}

impl From<&WorkloadVersion> for VersionId {
    fn from(version: &WorkloadVersion) -> VersionId {
        VersionId { version: version.version, component: version.spec.component }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseRecord {
    /// The author, and the time in milliseconds since 1970. `None` for versions that were deployed
    /// separately.
    pub attribution: Option<(Author, u64)>,
    /// The source commit, for display.
    pub commit: Option<String>,
    /// The release that was current at that time, which is the default rollback target.
    pub before: Option<u64>,
    pub versions: ReleaseVersions,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    /// The current release, or 0 before the first.
    pub current: u64,
    /// The index of the last entry that changed the application.
    pub activation: u64,
    /// The retained releases by number, starting at 1.
    pub releases: BTreeMap<u64, ReleaseRecord>,
}

impl Application {
    /// Returns the newest release if it is a canary, given the canary version of each workload. It stops
    /// being one with the last of its canaries, whichever command ends that.
    pub fn canary(&self, canary_of: impl Fn(&str) -> Option<VersionId>) -> Option<u64> {
        let (number, newest) = self.releases.last_key_value()?;
        let has_canary = newest.versions.iter().any(|(name, version)| canary_of(name) == Some(*version));
        (has_canary && *number != self.current).then_some(*number)
    }

    pub fn current_release(&self) -> Option<&ReleaseRecord> {
        self.releases.get(&self.current)
    }

    /// Returns the workloads of all retained releases.
    pub fn all_workloads(&self) -> BTreeSet<&String> {
        self.releases.values().flat_map(|release| release.versions.keys()).collect()
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.releases.keys().next_back().map_or(1, |newest| newest + 1)
    }

    /// Adds a release that follows the current one, and returns its number.
    pub(crate) fn add(
        &mut self,
        versions: ReleaseVersions,
        attribution: Option<(Author, u64)>,
        commit: Option<String>,
    ) -> u64 {
        let (number, current) = (self.next_number(), self.current);
        let before = (current > 0).then_some(current);
        self.releases.insert(number, ReleaseRecord { attribution, commit, before, versions });
        if self.releases.len() > RELEASES_RETAINED_MAX {
            let rollback_target = self.current_release().and_then(|release| release.before);
            let is_unused = |other: &u64| *other != current && Some(*other) != rollback_target;
            if let Some(oldest) = self.releases.keys().copied().find(is_unused) {
                self.releases.remove(&oldest);
            }
        }
        number
    }
}
