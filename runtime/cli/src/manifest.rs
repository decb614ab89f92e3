//! The manifest of a backup: all that it holds beside the rows of shards, as JSON.
//!
//! ```text
//! format              1
//! cluster             whose it was, and when and by what it was written: for people
//! shard_count         the cluster that it is restored into must have as many
//! workloads           what was deployed: the current version as a deploy takes it; `kept` is the whole of it
//! undeployed          names that were deployed before: the newest version, and what placed their keys
//! objects_left        the same of those that kept a state for each key
//! settings            those of the whole cluster that were others than by default, as people write them
//! secrets             the names of the secrets that each workload had, and never their values
//! weigher             the component that weighed shards; or `built_in_weigher`, by its name
//! components, shards  the files, each with its length and its sha256
//! ```
//!
//! The first version wrote no `kept`, `undeployed`, `settings` and `built_in_weigher`, and passes over them.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shardloom_api::spec_fields::SpecFields;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::kept::{KeptName, KeptVersion, KeptWorkload, LeftName};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};

/// The format that this version writes; it reads no newer one.
pub(super) const FORMAT: u32 = 1;

/// What a backup holds.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// [`FORMAT`].
    pub(super) format: u32,
    /// The cluster that it was made of.
    pub(super) cluster: String,
    /// How many shards that has; the cluster that it is restored into must have as many.
    pub(super) shard_count: u32,
    /// When it was begun, in seconds since 1970; for people only.
    pub(super) begun_at_unix_s: u64,
    /// The version that wrote it; for people only.
    pub(super) written_by: String,
    /// What was deployed.
    pub(super) workloads: Vec<WorkloadEntry>,
    /// What was deployed before.
    #[serde(default)]
    pub(super) undeployed: BTreeMap<String, LeftName>,
    /// The same of names that kept a state for each key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) objects_left: BTreeMap<String, LeftName>,
    /// Settings of the whole cluster, by their names.
    #[serde(default)]
    pub(super) settings: BTreeMap<String, String>,
    /// The names of the secrets of workloads.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) secrets: BTreeMap<String, Vec<String>>,
    /// The weigher, if a component was plugged in.
    pub(super) weigher: Option<Digest>,
    /// The weigher, if a built-in one was chosen.
    #[serde(default)]
    pub(super) built_in_weigher: Option<String>,
    /// The components of all of them.
    pub(super) components: Vec<FileEntry>,
    /// One a shard, in order.
    pub(super) shards: Vec<ShardEntry>,
}

/// A workload that was deployed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WorkloadEntry {
    /// Its name.
    pub(super) name: String,
    /// Its version then.
    #[serde(default)]
    pub(super) version: u64,
    /// What that consists of.
    #[serde(flatten, serialize_with = "write_spec", deserialize_with = "read_spec")]
    pub(super) spec: WorkloadSpec,
    /// All that was known of it.
    #[serde(default)]
    pub(super) kept: Option<KeptWorkload>,
}

/// Writes the fields that the first version knows, and of the others those that are set.
fn write_spec<S: Serializer>(spec: &WorkloadSpec, to: S) -> Result<S::Ok, S::Error> {
    let first = ["component", "shard_function", "config", "limits", "http", "grants"];
    SpecFields::set(spec, &first).serialize(to)
}

/// Reads them. What every backup has must be there: a default in its place would restore something else.
fn read_spec<'de, D: Deserializer<'de>>(from: D) -> Result<WorkloadSpec, D::Error> {
    let fields = serde_json::Map::deserialize(from)?;
    match ["component", "config", "limits"].into_iter().find(|name| !fields.contains_key(*name)) {
        Some(name) => Err(D::Error::missing_field(name)),
        None => WorkloadSpec::deserialize(fields).map_err(D::Error::custom),
    }
}

/// A file of the backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FileEntry {
    /// Its path within the directory.
    pub(super) file: String,
    /// Its length.
    pub(super) bytes: u64,
    /// Its digest.
    pub(super) sha256: Digest,
}

/// The file of a shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ShardEntry {
    /// The shard.
    pub(super) shard: u32,
    /// Its file.
    #[serde(flatten)]
    pub(super) file: FileEntry,
    /// How many rows it has.
    pub(super) rows: u64,
    /// The epoch of the last entry of the shard's log that is in it.
    pub(super) stamp: u64,
    /// Where that entry stands.
    pub(super) position: u64,
}

impl Manifest {
    /// A backup of nothing yet.
    pub(super) fn begin(cluster: String, shard_count: u32, begun_at_unix_s: u64) -> Manifest {
        Manifest {
            format: FORMAT,
            cluster,
            shard_count,
            begun_at_unix_s,
            written_by: env!("CARGO_PKG_VERSION").to_owned(),
            workloads: Vec::new(),
            undeployed: BTreeMap::new(),
            objects_left: BTreeMap::new(),
            settings: BTreeMap::new(),
            secrets: BTreeMap::new(),
            weigher: None,
            built_in_weigher: None,
            components: Vec::new(),
            shards: Vec::new(),
        }
    }

    /// Takes in what a cluster knows of its names.
    pub(super) fn keep(&mut self, names: BTreeMap<String, KeptName>) {
        for (name, kept) in names {
            match kept {
                KeptName::Deployed(kept) => {
                    self.workloads.extend(WorkloadEntry::of(name, kept));
                }
                KeptName::Undeployed(left) => drop(self.undeployed.insert(name, left)),
                KeptName::ObjectsLeft(left) => drop(self.objects_left.insert(name, left)),
                KeptName::Rows => {}
            }
        }
    }

    /// What the backup knows of the names in it.
    pub(super) fn names(&self) -> BTreeMap<String, KeptName> {
        let left = |names: &BTreeMap<String, LeftName>, scope| {
            let kept =
                names.iter().map(|(name, left)| (name.clone(), KeptName::undeployed(left.clone(), scope)));
            kept.collect::<Vec<_>>()
        };
        let shards = left(&self.undeployed, StateScope::Shard);
        let objects = left(&self.objects_left, StateScope::Object);
        let deployed =
            self.workloads.iter().map(|entry| (entry.name.clone(), KeptName::Deployed(entry.whole())));
        shards.into_iter().chain(objects).chain(deployed).collect()
    }

    /// All components that must be there, each once.
    pub(super) fn needed(&self) -> Vec<Digest> {
        let names = self.names();
        let mut needed: Vec<Digest> =
            names.values().flat_map(KeptName::components).chain(self.weigher).collect();
        needed.sort_unstable();
        needed.dedup();
        needed
    }

    /// Components without which everything comes back all the same: a name that is deployed again needs its
    /// shard function.
    pub(super) fn of_use(&self) -> Vec<Digest> {
        let needed = self.needed();
        let left = self.undeployed.values().chain(self.objects_left.values());
        let functions = left.filter_map(|left| left.shard_function);
        let mut of_use: Vec<Digest> = functions.filter(|function| !needed.contains(function)).collect();
        of_use.sort_unstable();
        of_use.dedup();
        of_use
    }

    /// Bytes of all files.
    pub(super) fn bytes(&self) -> u64 {
        let files = self.components.iter().chain(self.shards.iter().map(|shard| &shard.file));
        files.map(|file| file.bytes).sum()
    }
}

impl WorkloadEntry {
    /// A workload as its cluster knows it; none without a current version.
    fn of(name: String, kept: KeptWorkload) -> Option<WorkloadEntry> {
        let spec = kept.version(kept.current)?.spec.clone();
        Some(WorkloadEntry { name, version: kept.current, spec, kept: Some(kept) })
    }

    /// All that is known of it: of an older backup, the version that was current.
    pub(super) fn whole(&self) -> KeptWorkload {
        self.kept.clone().unwrap_or_else(|| {
            // Versions count from 1.
            let version = self.version.max(1);
            let spec = self.spec.clone();
            KeptWorkload {
                current: version,
                newest: version,
                versions: vec![KeptVersion { version, before: None, spec }],
                canary: None,
                require_labels: BTreeMap::new(),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;
    use shardloom_protocol::kept::KeptCanary;
    use shardloom_protocol::workload::{HttpSpec, WorkloadLimits};
    use shardloom_sharding::ids::ShardId;

    use super::*;

    /// What the first version wrote.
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
            ..WorkloadSpec::of(Digest([component; 32]))
        }
    }

    /// A backup of everything that there can be.
    fn whole() -> Manifest {
        let version = |version, before| KeptVersion { version, before, spec: spec(version as u8, Some(9)) };
        let workload = KeptWorkload {
            current: 2,
            newest: 3,
            versions: vec![version(1, None), version(2, Some(1)), version(3, Some(2))],
            canary: Some(KeptCanary { version: 3, share: "50%".parse().unwrap(), shards: vec![ShardId(1)] }),
            require_labels: BTreeMap::from([("disk".to_owned(), "nvme".to_owned())]),
        };
        let left = LeftName {
            newest: 4,
            shard_function: Some(Digest([8; 32])),
            key_from: Some("path:1".parse().unwrap()),
        };
        let mut manifest = Manifest {
            written_by: "0.1.0".into(),
            ..Manifest::begin("00000000000000a7".into(), 2, 1_700_000_000)
        };
        manifest.keep(BTreeMap::from([
            ("w".to_owned(), KeptName::Deployed(workload)),
            ("gone".to_owned(), KeptName::Undeployed(left.clone())),
            ("objects".to_owned(), KeptName::ObjectsLeft(left)),
        ]));
        manifest.settings.insert("move_rate".into(), "64MiB/s".into());
        manifest.built_in_weigher = Some("by-load".into());
        let file = |file: String, of: u8| FileEntry { file, bytes: 5, sha256: Digest([of; 32]) };
        for component in manifest.needed().into_iter().chain(manifest.of_use()) {
            manifest.components.push(file(format!("components/{component}.wasm"), component.0[0]));
        }
        let shard = |shard| ShardEntry {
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
    fn a_manifest_is_pinned_and_reads_back() {
        let written = serde_json::to_string_pretty(&whole()).unwrap();
        assert_eq!(written.trim(), GOLDEN.trim(), "written:\n{written}");
        let back: Manifest = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(back.names(), whole().names());
        assert_eq!(back.names().len(), 3);
    }

    #[test]
    fn a_manifest_of_the_first_version_says_what_was_current() {
        let first: Manifest = serde_json::from_str(FIRST).unwrap();
        let names = first.names();
        let KeptName::Deployed(kept) = &names["w"] else { panic!("{names:?}") };
        let expected = KeptVersion { version: 2, before: None, spec: spec(2, Some(9)) };
        assert_eq!((kept.current, kept.newest, &kept.versions), (2, 2, &vec![expected]));
        assert_eq!(first.needed(), [Digest([2; 32]), Digest([9; 32])]);
        assert!(first.undeployed.is_empty() && first.settings.is_empty());
    }

    #[test]
    fn the_first_version_finds_all_that_it_knows_in_a_manifest() {
        let (first, now): (Value, Value) =
            (serde_json::from_str(FIRST).unwrap(), serde_json::from_str(GOLDEN).unwrap());
        fn lacks(first: &Value, now: &Value, at: &str) -> Vec<String> {
            match (first, now) {
                (Value::Object(first), Value::Object(now)) => first
                    .iter()
                    .flat_map(|(name, first)| match now.get(name) {
                        Some(now) => lacks(first, now, &format!("{at}/{name}")),
                        None => vec![format!("{at}/{name}")],
                    })
                    .collect(),
                (Value::Array(first), Value::Array(now)) => {
                    first.iter().zip(now).flat_map(|(first, now)| lacks(first, now, at)).collect()
                }
                _ => Vec::new(),
            }
        }
        assert_eq!(lacks(&first, &now, ""), [""; 0]);
        assert_eq!((&now["format"], &now["workloads"][0]["version"]), (&Value::from(1), &Value::from(2)));
    }
}
