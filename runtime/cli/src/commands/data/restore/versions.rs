//! Fits the versions of a backup into the requests of a restore.
//!
//! A deploy sends one version at a time, but a restore sends all versions of a workload together. Versions
//! that do not run are only needed for rollbacks, so they are left out rather than blocking the restore.

use std::collections::BTreeMap;

use shardloom_protocol::saved::{SavedVersion, SavedWorkload, SavedWorkloadState};

/// The JSON size of the versions in one request. A node accepts 2 MiB, and the request has other fields.
const VERSIONS_BYTES_MAX: usize = (2 << 20) - (128 << 10);

/// Removes old versions until `names` fit into one request, and returns the removed ones by workload.
///
/// The workload with the largest history loses its oldest version first. Running versions always stay.
pub(crate) fn trim<'a>(
    names: impl IntoIterator<Item = (&'a String, &'a mut SavedWorkloadState)>,
) -> BTreeMap<String, Vec<u64>> {
    let mut total = 0;
    let mut histories = Vec::new();
    for (name, saved) in names {
        total += json_bytes(saved);
        if let SavedWorkloadState::Deployed(workload) = saved {
            histories.push((name, old_versions(workload), workload));
        }
    }
    let mut removed_versions = BTreeMap::<String, Vec<u64>>::new();
    while total > VERSIONS_BYTES_MAX {
        let largest = histories.iter_mut().max_by_key(|(_, old, _)| old.values().sum::<usize>());
        let Some((name, old, workload)) = largest else { break };
        let Some((version, bytes)) = old.pop_first() else { break };
        workload.versions.retain(|saved| saved.version != version);
        removed_versions.entry((*name).clone()).or_default().push(version);
        total -= bytes;
    }
    removed_versions
}

/// Returns the size of each version that is neither current nor the canary.
fn old_versions(workload: &SavedWorkload) -> BTreeMap<u64, usize> {
    let is_old = |saved_version: &&SavedVersion| {
        workload.running().all(|running| running.version != saved_version.version)
    };
    workload
        .versions
        .iter()
        .filter(is_old)
        .map(|saved_version| (saved_version.version, json_bytes(saved_version)))
        .collect()
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}
