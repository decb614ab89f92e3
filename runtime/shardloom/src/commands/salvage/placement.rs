//! Infers a workload's scope and shard function from its rows, if its deployment is lost. With other
//! settings, a new deploy would not find the state.

use std::collections::BTreeMap;

use shardloom_backup::manifest::BackupManifest;
use shardloom_objects::key_layout::split_bucket_and_key;
use shardloom_objects::object::object_of;
use shardloom_protocol::saved::UndeployedWorkload;
use shardloom_protocol::shard_file::StateRow;
use shardloom_sharding::key::shard_of_str;

/// The strongest evidence in any row decides.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    #[default]
    NoValues,
    ShardScope,
    ObjectScope,
    CustomFunction,
}

pub(super) struct Placements {
    shard_count: u32,
    workloads: BTreeMap<String, Evidence>,
}

impl Placements {
    pub(super) fn new(shard_count: u32) -> Placements {
        Placements { shard_count, workloads: BTreeMap::new() }
    }

    pub(super) fn observe(&mut self, shard: u32, row: &StateRow) {
        let Ok((name, key)) = row.split_key() else { return };
        let evidence = match object_of(&key) {
            Some(object) if shard_of_str(object, self.shard_count).0 == shard => Evidence::ObjectScope,
            Some(_) => Evidence::CustomFunction,
            None if split_bucket_and_key(&key).is_some() => Evidence::ShardScope,
            None => Evidence::NoValues,
        };
        let strongest = self.workloads.entry(name.to_owned()).or_default();
        *strongest = evidence.max(*strongest);
    }

    /// Describes the workloads that the manifest lacks. Adds those whose placement is fully known, so that
    /// the new cluster rejects any other.
    pub(super) fn complete(self, manifest: &mut BackupManifest, warnings: &mut Vec<String>) {
        let known = manifest.names();
        for (name, evidence) in self.workloads.into_iter().filter(|(name, _)| !known.contains_key(name)) {
            let options = match evidence {
                Evidence::NoValues => "its original options",
                Evidence::ShardScope => "--state-scope shard, and its shard function if it had one",
                Evidence::ObjectScope => "--state-scope object, and its shard function if it had one",
                Evidence::CustomFunction => "--state-scope object and its original --shard-function",
            };
            warnings.push(format!("deploy {name} with {options}"));
            if evidence == Evidence::ObjectScope {
                manifest
                    .objects_left
                    .insert(name, UndeployedWorkload { newest: 0, shard_function: None, key_from: None });
            }
        }
    }
}
