//! The JSON manifest of a backup, which holds everything except the shards' rows.
//!
//! ```text
//! checksum            covers all other fields
//! format              1, or 2 if there are `missing_shards`, or 3 if there are `pools`
//! cluster             the source cluster; like the time and the writer's version, only informational
//! application         present if the backup holds only this application's workloads
//! shard_count         the number of shard files; a restore into another count moves the rows
//! pools               the pools, unless they are those of a new cluster; `pools_left` as for `access_rules`
//! workloads           deployed workloads: the current version in deploy format, and all metadata in `kept`
//! undeployed          undeployed workloads: the newest version, and how their keys were placed
//! objects_left        the same, for undeployed workloads with object scope
//! access_rules        the access rules that undeployed workloads have left
//! settings            cluster settings that differ from the defaults, in human-readable form
//! secrets             the names of each workload's secrets, never their values
//! weigher             the weigher component, with its `weigher_config`; or `built_in_weigher`, by name
//! components, shards  the files, each with its length and SHA-256 digest
//! ```
//!
//! The first release does not write `kept`, `undeployed`, `settings` or `built_in_weigher`, and ignores them
//! when reading.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shardloom_api::fences::Fences;
use shardloom_api::spec_fields::SpecFields;
use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::layout::PoolLayout;
use shardloom_protocol::saved::{SavedVersion, SavedWorkload, SavedWorkloadState, UndeployedWorkload};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::ids::{Epoch, Position, Tail};
use shardloom_sharding::pools::Pools;

/// The format of a backup that has all shards.
pub const FORMAT: u32 = 1;
/// The format of a partial backup, which older releases must not mistake for a complete one.
const PARTIAL_FORMAT: u32 = 2;
/// The format of a backup with pools, whose keys older releases would look for on other shards. It is the
/// newest format that this version reads.
pub(crate) const POOLS_FORMAT: u32 = 3;

/// Checks that the `format` field of a JSON document is at most `supported`.
pub fn check_format(json: &[u8], supported: u32) -> anyhow::Result<()> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }
    let format = serde_json::from_slice::<Versioned>(json)?.format;
    ensure!(
        format <= supported,
        "the backup uses format {format}, but this release supports formats up to {supported}; use a newer \
         release"
    );
    Ok(())
}

/// The contents of a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupManifest {
    /// The [`FORMAT`] of the writer.
    pub format: u32,
    /// The ID of the source cluster.
    pub cluster: String,
    /// The application, if the backup holds only its workloads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
    /// The source cluster's shard count.
    pub shard_count: u32,
    /// The pools, unless they are those of a new cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pools: Option<Pools>,
    /// The start time, in seconds since the Unix epoch. Informational only.
    pub begun_at_unix_s: u64,
    /// The time by which all shards were read, in milliseconds. Backups of release 0.1.0 do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at_unix_ms: Option<u64>,
    /// The software version that wrote the backup.
    pub written_by: String,
    /// The deployed workloads.
    pub workloads: Vec<WorkloadEntry>,
    /// The undeployed workloads with shard scope.
    #[serde(default)]
    pub undeployed: BTreeMap<String, UndeployedWorkload>,
    /// The undeployed workloads with object scope.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub objects_left: BTreeMap<String, UndeployedWorkload>,
    /// The access rules of the undeployed workloads that have any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub access_rules: BTreeMap<String, AccessRules>,
    /// The pools of the undeployed workloads that chose any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pools_left: BTreeMap<String, PoolLayout>,
    /// Cluster settings, by name.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The names of each workload's secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, Vec<String>>,
    /// The weigher, if it is a component.
    pub weigher: Option<Digest>,
    /// The weigher, if it is built in.
    #[serde(default)]
    pub built_in_weigher: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub weigher_config: BTreeMap<String, String>,
    /// The component files of the workloads and the weigher.
    pub components: Vec<FileEntry>,
    /// One entry per shard, in order.
    pub shards: Vec<ShardEntry>,
    /// The shards that were unavailable. Their entries have no rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_shards: Vec<u32>,
    /// The write fences that held throughout the backup. A restore does not set them.
    #[serde(default, skip_serializing_if = "Fences::is_empty")]
    pub fences: Fences,
    /// The losses that `shardloom salvage` found, or the damaged components that a backup omits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub salvage_warnings: Vec<String>,
}

/// A deployed workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadEntry {
    pub name: String,
    /// The current version at the time of the backup.
    #[serde(default)]
    pub version: u64,
    /// The spec of that version.
    #[serde(flatten, serialize_with = "write_spec", deserialize_with = "read_spec")]
    pub spec: WorkloadSpec,
    /// The workload's full metadata.
    #[serde(default)]
    pub kept: Option<SavedWorkload>,
}

/// Writes the fields that the first release knows, plus any others that are set.
fn write_spec<S: Serializer>(spec: &WorkloadSpec, serializer: S) -> Result<S::Ok, S::Error> {
    let always = ["component", "shard_function", "config", "limits", "http", "grants"];
    SpecFields::non_default(spec, &always).serialize(serializer)
}

/// Reads a spec. The fields that every backup has are required, because a default would restore something
/// different.
fn read_spec<'de, D: Deserializer<'de>>(deserializer: D) -> Result<WorkloadSpec, D::Error> {
    let fields = serde_json::Map::deserialize(deserializer)?;
    match ["component", "config", "limits"].into_iter().find(|name| !fields.contains_key(*name)) {
        Some(name) => Err(D::Error::missing_field(name)),
        None => WorkloadSpec::deserialize(fields).map_err(D::Error::custom),
    }
}

/// A file of the backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileEntry {
    /// The path, relative to the backup directory.
    pub file: String,
    pub bytes: u64,
    pub sha256: Digest,
}

/// The file of a shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShardEntry {
    pub shard: u32,
    #[serde(flatten)]
    pub file: FileEntry,
    pub rows: u64,
    /// The epoch of the last shard log entry that the file includes.
    pub stamp: u64,
    /// The position of that entry.
    pub position: u64,
    /// The tag with which the next backup asks whether the shard has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
}

impl ShardEntry {
    pub fn tail(&self) -> Tail {
        Tail { stamp: Epoch(self.stamp), position: Position(self.position) }
    }
}

impl BackupManifest {
    /// Creates an empty manifest.
    pub fn new(cluster: String, shard_count: u32, started_at_unix_s: u64) -> BackupManifest {
        BackupManifest {
            format: FORMAT,
            cluster,
            application: None,
            shard_count,
            begun_at_unix_s: started_at_unix_s,
            finished_at_unix_ms: None,
            written_by: env!("CARGO_PKG_VERSION").to_owned(),
            workloads: Vec::new(),
            undeployed: BTreeMap::new(),
            objects_left: BTreeMap::new(),
            access_rules: BTreeMap::new(),
            pools: None,
            pools_left: BTreeMap::new(),
            settings: BTreeMap::new(),
            secrets: BTreeMap::new(),
            weigher: None,
            built_in_weigher: None,
            weigher_config: BTreeMap::new(),
            components: Vec::new(),
            shards: Vec::new(),
            missing_shards: Vec::new(),
            fences: Fences::default(),
            salvage_warnings: Vec::new(),
        }
    }

    /// Records that a shard could not be read.
    pub fn add_missing_shard(&mut self, shard: u32) {
        self.format = self.format.max(PARTIAL_FORMAT);
        self.missing_shards.push(shard);
    }

    /// Records the cluster's pools.
    pub fn set_pools(&mut self, pools: Pools) {
        self.shard_count = pools.shard_count();
        if !pools.is_initial() {
            (self.format, self.pools) = (POOLS_FORMAT, Some(pools));
        }
    }

    pub fn pools(&self) -> Pools {
        self.pools.clone().unwrap_or_else(|| Pools::new(self.shard_count))
    }

    pub fn is_partial(&self) -> bool {
        !self.missing_shards.is_empty()
    }

    /// Adds the cluster's workload metadata.
    pub fn add_workloads(&mut self, names: BTreeMap<String, SavedWorkloadState>) {
        for (name, saved) in names {
            match saved {
                SavedWorkloadState::Deployed(saved) => {
                    self.workloads.extend(WorkloadEntry::from_saved(name, saved));
                }
                SavedWorkloadState::Undeployed(remains) => drop(self.undeployed.insert(name, remains)),
                SavedWorkloadState::ObjectsLeft(remains) => drop(self.objects_left.insert(name, remains)),
                SavedWorkloadState::Protected { remains, scope, rules, pools } => {
                    self.access_rules.extend((!rules.is_default()).then(|| (name.clone(), *rules)));
                    self.pools_left.extend((!pools.is_default()).then(|| (name.clone(), *pools)));
                    match scope {
                        StateScope::Shard => self.undeployed.insert(name, remains),
                        StateScope::Object => self.objects_left.insert(name, remains),
                    };
                }
                SavedWorkloadState::Rows => {}
            }
        }
    }

    /// Returns the metadata of each workload in the backup.
    pub fn names(&self) -> BTreeMap<String, SavedWorkloadState> {
        let undeployed_names = |names: &BTreeMap<String, UndeployedWorkload>, scope| {
            let saved_names = names.iter().map(|(name, remains)| {
                let rules = self.access_rules.get(name).cloned().unwrap_or_default();
                let pools = self.pools_left.get(name).cloned().unwrap_or_default();
                (name.clone(), SavedWorkloadState::undeployed(remains.clone(), scope, rules, pools))
            });
            saved_names.collect::<Vec<_>>()
        };
        let shards = undeployed_names(&self.undeployed, StateScope::Shard);
        let objects = undeployed_names(&self.objects_left, StateScope::Object);
        let deployed_names = self
            .workloads
            .iter()
            .map(|entry| (entry.name.clone(), SavedWorkloadState::Deployed(entry.to_saved())));
        shards.into_iter().chain(objects).chain(deployed_names).collect()
    }

    /// Returns the components that a restore requires, without duplicates.
    pub fn required_components(&self) -> Vec<Digest> {
        let names = self.names();
        let mut digests: Vec<Digest> =
            names.values().flat_map(SavedWorkloadState::components).chain(self.weigher).collect();
        digests.sort_unstable();
        digests.dedup();
        digests
    }

    /// Returns the components that a restore can do without: the shard functions of undeployed workloads,
    /// which are needed only to deploy them again.
    pub fn optional_components(&self) -> Vec<Digest> {
        let required_digests = self.required_components();
        let undeployed_workloads = self.undeployed.values().chain(self.objects_left.values());
        let functions = undeployed_workloads
            .filter_map(|remains| remains.shard_function)
            .chain(self.pools_left.values().filter_map(|pools| pools.function));
        let mut optional: Vec<Digest> =
            functions.filter(|function| !required_digests.contains(function)).collect();
        optional.sort_unstable();
        optional.dedup();
        optional
    }

    /// Checks that no shard and no required component is missing.
    pub fn validate(&self) -> anyhow::Result<()> {
        let in_order = self.shards.iter().map(|entry| entry.shard).eq(0..self.shard_count);
        ensure!(in_order, "the manifest is invalid: it must list every shard once, in order");
        let is_present = |digest: &Digest| self.components.iter().any(|file| file.sha256 == *digest);
        ensure!(
            self.required_components().iter().all(is_present),
            "the manifest is missing a component that a workload needs"
        );
        Ok(())
    }

    pub fn rows(&self) -> u64 {
        self.shards.iter().map(|shard| shard.rows).sum()
    }

    /// Returns the total size of all files.
    pub fn bytes(&self) -> u64 {
        let files = self.components.iter().chain(self.shards.iter().map(|shard| &shard.file));
        files.map(|file| file.bytes).sum()
    }
}

impl WorkloadEntry {
    /// Creates an entry from a workload's metadata. Returns `None` if it has no current version.
    fn from_saved(name: String, saved_workload: SavedWorkload) -> Option<WorkloadEntry> {
        let spec = saved_workload.version(saved_workload.current)?.spec.clone();
        Some(WorkloadEntry { name, version: saved_workload.current, spec, kept: Some(saved_workload) })
    }

    /// Returns the workload's full metadata. For an older backup, it contains only the current version.
    pub fn to_saved(&self) -> SavedWorkload {
        self.kept.clone().unwrap_or_else(|| {
            // Versions start at 1.
            let version = self.version.max(1);
            let grants = self.spec.grants.iter().cloned().map(Grant::with_literal_host).collect();
            let spec = WorkloadSpec { grants, ..self.spec.clone() };
            SavedWorkload {
                current: version,
                newest: version,
                versions: vec![SavedVersion { version, before: None, spec }],
                canary: None,
                require_labels: BTreeMap::new(),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;
    use shardloom_protocol::saved::SavedCanary;
    use shardloom_protocol::workload::{HttpSpec, WorkloadLimits};
    use shardloom_sharding::ids::ShardId;

    use super::*;

    /// A manifest written by the first release.
    const FIRST: &str = include_str!("manifest-first.golden.json");
    const GOLDEN: &str = include_str!("manifest.golden.json");

    fn spec(component: u8, shard_function: Option<u8>) -> WorkloadSpec {
        WorkloadSpec {
            shard_function: shard_function.map(|function| Digest([function; 32])),
            config: BTreeMap::from([("word".to_owned(), "one".to_owned())]),
            limits: WorkloadLimits { state_bytes: Some(1_000_000), ..WorkloadLimits::default() },
            http: Some(HttpSpec {
                key_from: "header:x-user,random".parse().unwrap(),
                reuse: Default::default(),
                bodies: Default::default(),
            }),
            grants: vec!["http:example.org:443".parse().unwrap()],
            state_scope: if component == 3 { StateScope::Object } else { StateScope::Shard },
            ..WorkloadSpec::new(Digest([component; 32]))
        }
    }

    /// Returns a manifest that uses every feature.
    fn full_manifest() -> BackupManifest {
        let version = |version, before| SavedVersion { version, before, spec: spec(version as u8, Some(9)) };
        let workload = SavedWorkload {
            current: 2,
            newest: 3,
            versions: vec![version(1, None), version(2, Some(1)), version(3, Some(2))],
            canary: Some(SavedCanary { version: 3, share: "50%".parse().unwrap(), shards: vec![ShardId(1)] }),
            require_labels: BTreeMap::from([("disk".to_owned(), "nvme".to_owned())]),
        };
        let undeployed_workload = UndeployedWorkload {
            newest: 4,
            shard_function: Some(Digest([8; 32])),
            key_from: Some("path:1".parse().unwrap()),
        };
        let mut manifest = BackupManifest {
            written_by: "0.1.0".into(),
            ..BackupManifest::new("00000000000000a7".into(), 2, 1_700_000_000)
        };
        manifest.add_workloads(BTreeMap::from([
            ("w".to_owned(), SavedWorkloadState::Deployed(workload)),
            ("gone".to_owned(), SavedWorkloadState::Undeployed(undeployed_workload.clone())),
            ("objects".to_owned(), SavedWorkloadState::ObjectsLeft(undeployed_workload)),
        ]));
        manifest.settings.insert("move_rate".into(), "64MiB/s".into());
        manifest.built_in_weigher = Some("by-load".into());
        let file = |file: String, byte: u8| FileEntry { file, bytes: 5, sha256: Digest([byte; 32]) };
        for component in manifest.required_components().into_iter().chain(manifest.optional_components()) {
            manifest.components.push(file(format!("components/{component}.wasm"), component.0[0]));
        }
        let shard = |shard| ShardEntry {
            etag: None,
            shard,
            file: file(format!("shards/{shard:05}.state"), 7),
            rows: 1,
            stamp: 12,
            position: 34,
        };
        manifest.shards = vec![shard(0), shard(1)];
        manifest
    }

    #[test]
    fn matches_golden_and_round_trips() {
        let json_text = serde_json::to_string_pretty(&full_manifest()).unwrap();
        assert_eq!(json_text.trim(), GOLDEN.trim(), "written:\n{json_text}");
        let parsed_manifest: BackupManifest = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(parsed_manifest.names(), full_manifest().names());
        assert_eq!(parsed_manifest.names().len(), 3);
    }

    #[test]
    fn reads_first_release_manifest() {
        let first: BackupManifest = serde_json::from_str(FIRST).unwrap();
        let names = first.names();
        let SavedWorkloadState::Deployed(saved_workload) = &names["w"] else { panic!("{names:?}") };
        let expected = SavedVersion { version: 2, before: None, spec: spec(2, Some(9)) };
        assert_eq!(
            (saved_workload.current, saved_workload.newest, &saved_workload.versions),
            (2, 2, &vec![expected])
        );
        assert_eq!(first.required_components(), [Digest([2; 32]), Digest([9; 32])]);
        assert!(first.undeployed.is_empty() && first.settings.is_empty());
    }

    #[test]
    fn first_release_grant_for_host_named_public_stays_exact() {
        let mut first: Value = serde_json::from_str(FIRST).unwrap();
        first["workloads"][0]["grants"] = serde_json::json!(["http:public"]);
        let manifest: BackupManifest = serde_json::from_str(&first.to_string()).unwrap();
        assert_eq!(manifest.workloads[0].to_saved().versions[0].spec.grants[0].to_string(), "http:public.");
    }

    #[test]
    fn keeps_all_first_release_fields() {
        let (first, now): (Value, Value) =
            (serde_json::from_str(FIRST).unwrap(), serde_json::from_str(GOLDEN).unwrap());
        fn missing_fields(first: &Value, now: &Value, json_path: &str) -> Vec<String> {
            match (first, now) {
                (Value::Object(first), Value::Object(now)) => first
                    .iter()
                    .flat_map(|(name, first)| match now.get(name) {
                        Some(now) => missing_fields(first, now, &format!("{json_path}/{name}")),
                        None => vec![format!("{json_path}/{name}")],
                    })
                    .collect(),
                (Value::Array(first), Value::Array(now)) => first
                    .iter()
                    .zip(now)
                    .flat_map(|(first, now)| missing_fields(first, now, json_path))
                    .collect(),
                _ => Vec::new(),
            }
        }
        assert_eq!(missing_fields(&first, &now, ""), [""; 0]);
        assert_eq!((&now["format"], &now["workloads"][0]["version"]), (&Value::from(1), &Value::from(2)));
    }
}
