//! Compares an application's releases with the versions that its workloads have.

use shardloom_control::releases::{Application, VersionId};

use super::{View, Workload};

impl View {
    /// Returns the application's release that is a canary, if any.
    pub fn canary_release(&self, application: &Application) -> Option<u64> {
        application.canary(|name| self.workloads.get(name)?.canary_id())
    }
}

impl Workload {
    pub fn version_id(&self) -> VersionId {
        VersionId { version: self.version, component: self.spec.component }
    }

    pub fn canary_id(&self) -> Option<VersionId> {
        self.canary.as_ref().map(|canary| canary.workload.version_id())
    }

    /// Returns whether the version is running, or is retained for a rollback.
    pub fn retains(&self, id: VersionId) -> bool {
        self.retained.iter().any(|version| VersionId::from(&**version) == id)
    }
}
