//! The frozen form of a [`WorkloadSpec`]: that of the control log, and of the versions that a backup keeps.
//!
//! Its fields are encoded by position, so there are six for good. Every other setting is a word among the
//! grants.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::digest::Digest;
use crate::grant::Grant;
use crate::workload::{HttpSpec, Setting, WorkloadLimits, WorkloadSpec};

#[derive(Serialize, Deserialize)]
struct WrittenSpec {
    component: Digest,
    shard_function: Option<Digest>,
    config: BTreeMap<String, String>,
    limits: WorkloadLimits,
    http: Option<HttpSpec>,
    grants: Vec<String>,
}

/// Writes the frozen form, whatever the format.
pub(crate) fn serialize<S: Serializer>(spec: &WorkloadSpec, to: S) -> Result<S::Ok, S::Error> {
    let WorkloadSpec { component, shard_function, config, limits, http, grants, .. } = spec.clone();
    let settings = spec.settings();
    let grants = grants.iter().map(Grant::to_string).chain(settings.iter().map(Setting::word)).collect();
    WrittenSpec { component, shard_function, config, limits, http, grants }.serialize(to)
}

/// Reads the frozen form, whatever the format.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<WorkloadSpec, D::Error> {
    let WrittenSpec { component, shard_function, config, limits, http, grants } =
        WrittenSpec::deserialize(from)?;
    let mut spec = WorkloadSpec { shard_function, config, limits, http, ..WorkloadSpec::of(component) };
    grants.iter().try_for_each(|word| spec.take_word(word)).map_err(D::Error::custom)?;
    Ok(spec)
}

/// Text has every field by its name, and bytes have the frozen form.
impl Serialize for WorkloadSpec {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { WorkloadSpec::serialize(self, to) } else { serialize(self, to) }
    }
}

impl<'de> Deserialize<'de> for WorkloadSpec {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<WorkloadSpec, D::Error> {
        if from.is_human_readable() { WorkloadSpec::deserialize(from) } else { deserialize(from) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_a_word_behind_the_grants_and_reads_back() {
        let words = [
            "call:billing",
            "state:object",
            "read-only:get",
            "callers:jwt:https://login.example#shop",
            "key-limit:*/=100/s",
            "timeout-ms:300",
            "host:shop.example",
            "host-only:/a:b",
            "origin:https://shop.example",
        ];
        let mut spec = WorkloadSpec::default();
        words.iter().rev().for_each(|word| spec.take_word(word).unwrap());
        assert_eq!(spec.grants.len(), 1);
        let bytes = postcard::to_stdvec(&spec).unwrap();
        assert_eq!(postcard::from_bytes::<WrittenSpec>(&bytes).unwrap().grants, words);
        assert_eq!(postcard::from_bytes::<WorkloadSpec>(&bytes).unwrap(), spec);
        assert!(spec.take_word("colour:blue").is_err());
    }
}
