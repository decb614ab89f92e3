//! The body of a deploy: the fields of a [`WorkloadSpec`] plus two more.
//!
//! Serialization is implemented manually. With serde's `flatten`, errors would include neither the position
//! nor the expected fields. Every field would also be sent, even to older nodes, which reject unknown fields.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shardloom_protocol::workload::WorkloadSpec;
use shardloom_sharding::canary::CanaryShare;

use crate::spec_fields::SpecFields;

/// A deploy request. Upload its components first. Omit `shard_function` to keep the workload's current
/// function, or set it to null for the built-in one.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[schemars(deny_unknown_fields, extend("required" = [COMPONENT]))]
pub struct Manifest {
    /// The version's component and deploy options.
    #[schemars(flatten)]
    pub spec: WorkloadSpec,
    /// Deploy as a canary on this percentage of the shards, such as `5%`.
    #[schemars(with = "Option<String>")]
    pub canary: Option<CanaryShare>,
    /// The labels that a node must have to own shards.
    pub require_labels: BTreeMap<String, String>,
    /// Whether `shard_function` is null, as opposed to omitted.
    #[schemars(skip)]
    pub uses_built_in_function: bool,
}

impl Manifest {
    /// Returns whether the deploy chooses a shard function. Otherwise the workload keeps its current one.
    pub fn names_shard_function(&self) -> bool {
        self.uses_built_in_function || self.spec.shard_function.is_some()
    }
}

const COMPONENT: &str = "component";
const SHARD_FUNCTION: &str = "shard_function";
const CANARY: &str = "canary";
const REQUIRE_LABELS: &str = "require_labels";

/// The names of all manifest fields, in order.
static FIELD_NAMES: LazyLock<Vec<&str>> =
    LazyLock::new(|| SpecFields::names().chain([CANARY, REQUIRE_LABELS]).collect());

impl Serialize for Manifest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        let mut always = vec![COMPONENT, "config", "limits", "grants"];
        always.extend(self.uses_built_in_function.then_some(SHARD_FUNCTION));
        for (name, value) in SpecFields::non_default(&self.spec, &always).0 {
            map.serialize_entry(&name, &value)?;
        }
        if let Some(share) = &self.canary {
            map.serialize_entry(CANARY, share)?;
        }
        map.serialize_entry(REQUIRE_LABELS, &self.require_labels)?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Manifest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Manifest, D::Error> {
        deserializer.deserialize_struct("Manifest", &FIELD_NAMES, ManifestVisitor)
    }
}

struct ManifestVisitor;

impl<'de> Visitor<'de> for ManifestVisitor {
    type Value = Manifest;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("struct Manifest")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Manifest, A::Error> {
        let mut splitter = FieldSplitter { map, seen_fields: Vec::new(), rest: Manifest::default() };
        let spec = WorkloadSpec::deserialize(MapAccessDeserializer::new(&mut splitter))?;
        if !splitter.seen_fields.contains(&COMPONENT) {
            return Err(Error::missing_field(COMPONENT));
        }
        let uses_built_in_function =
            spec.shard_function.is_none() && splitter.seen_fields.contains(&SHARD_FUNCTION);
        Ok(Manifest { spec, uses_built_in_function, ..splitter.rest })
    }

    /// Accepts a sequence of field values, like every other request body.
    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Manifest, A::Error> {
        let spec = WorkloadSpec::deserialize(SeqAccessDeserializer::new(&mut list))?;
        if spec == WorkloadSpec::default() {
            return Err(Error::invalid_length(
                0,
                &&*format!("struct Manifest with {} elements", FIELD_NAMES.len()),
            ));
        }
        let canary = list.next_element()?.flatten();
        let require_labels = list.next_element()?.unwrap_or_default();
        Ok(Manifest { spec, canary, require_labels, uses_built_in_function: false })
    }
}

/// Forwards the spec's fields as they arrive, stores the two extra fields, and rejects all others.
struct FieldSplitter<A> {
    map: A,
    seen_fields: Vec<&'static str>,
    rest: Manifest,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for FieldSplitter<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.map.next_key::<String>()? {
            let known_name = FIELD_NAMES.iter().find(|name| **name == key);
            let name = *known_name.ok_or_else(|| Error::unknown_field(&key, &FIELD_NAMES))?;
            if self.seen_fields.contains(&name) {
                return Err(Error::duplicate_field(name));
            }
            self.seen_fields.push(name);
            match name {
                CANARY => self.rest.canary = self.map.next_value()?,
                REQUIRE_LABELS => self.rest.require_labels = self.map.next_value()?,
                _ => return seed.deserialize(name.into_deserializer()).map(Some),
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omits_unset_fields_added_later() {
        let text = concat!(
            r#"{"component":"DIGEST","config":{},"limits":{"deadline_ms":5,"memory_bytes":null,"#,
            r#""table_elements":null,"reply_bytes":null,"log_bytes_per_s":null,"key_bytes":null,"#,
            r#""value_bytes":null,"changes":null,"batch_bytes":null,"state_bytes":null},"#,
            r#""http":{"key_from":"path:1","reuse":"never","bodies":"whole"},"grants":[],"#,
            r#""timeout_ms":300,"hosts":["shop.example"],"canary":"5%","require_labels":{}}"#,
        );
        let text = text.replace("DIGEST", &"07".repeat(32));
        let manifest: Manifest = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_string(&manifest).unwrap(), text);
    }

    #[test]
    fn null_function_differs_from_omitted_one() {
        let digest = "07".repeat(32);
        for (field, is_named) in [("", false), (r#","shard_function":null"#, true)] {
            let manifest: Manifest =
                serde_json::from_str(&format!(r#"{{"component":"{digest}"{field}}}"#)).unwrap();
            assert_eq!(manifest.names_shard_function(), is_named);
            let text = serde_json::to_string(&manifest).unwrap();
            assert_eq!(serde_json::from_str::<Manifest>(&text).unwrap(), manifest);
        }
    }

    #[test]
    fn errors_include_position() {
        let error = |text| serde_json::from_str::<Manifest>(text).unwrap_err().to_string();
        let unknown = error(r#"{"host": [], "grants": []}"#);
        assert!(unknown.starts_with("unknown field `host`, expected one of `component`, `shard_function`"));
        assert!(unknown.ends_with("`canary`, `require_labels` at line 1 column 7"), "{unknown}");
        assert!(error(r#"{"timeout_ms": true, "grants": []}"#).ends_with("u32 at line 1 column 19"));
        assert!(error(r#"{"canary": null, "canary": null}"#).starts_with("duplicate field `canary`"));
        assert!(error("{}").starts_with("missing field `component`"));
        assert!(error("[]").starts_with("invalid length 0"));
    }
}
