//! Removes the versions whose components are lost from a workload's metadata, so that its state can be saved.

use shardloom_protocol::digest::Digest;
use shardloom_protocol::saved::{SavedVersion, SavedWorkloadState};

/// A part of a workload that a backup lacks.
pub enum ComponentLoss {
    /// A version that was kept only for rollbacks.
    OldVersion(u64),
    /// The current version or the canary. The backup has the workload as undeployed.
    Deployment,
}

impl ComponentLoss {
    pub fn describe(&self, name: &str) -> String {
        match self {
            Self::OldVersion(version) => format!("old version {version} of {name} has a damaged component"),
            Self::Deployment => {
                format!("a component of {name} is damaged: deploy it again after the restore")
            }
        }
    }
}

pub fn omit_damaged(
    saved: &mut SavedWorkloadState,
    is_intact: impl Fn(&Digest) -> bool,
) -> Vec<ComponentLoss> {
    let SavedWorkloadState::Deployed(workload) = saved else { return Vec::new() };
    let is_intact = |SavedVersion { spec, .. }: &SavedVersion| {
        spec.layout().components().chain([spec.component]).all(|digest| is_intact(&digest))
    };
    if !workload.running().all(is_intact) {
        *saved = workload.undeployed();
        return vec![ComponentLoss::Deployment];
    }
    let lost = workload.versions.extract_if(.., |version| !is_intact(version));
    lost.map(|lost| ComponentLoss::OldVersion(lost.version)).collect()
}
