//! The body of a deploy: the fields of a [`WorkloadSpec`] plus two more.
//!
//! Serialization is implemented manually. With serde's `flatten`, errors would include neither the position
//! nor the expected fields. Every field would also be sent, even to older nodes, which reject unknown fields.

use std::collections::{BTreeMap, BTreeSet};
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

/// A deploy request. Upload its components first. The workload keeps its `shard_function`, `pools`,
/// `state_scope`, `callers`, `key_limits`, `host_only` and `require_labels` unless the request has that
/// field. A null
/// `shard_function` selects the built-in one.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[schemars(inline, deny_unknown_fields, extend("required" = [COMPONENT]))]
pub struct Manifest {
    /// The version's component and deploy options.
    #[schemars(flatten)]
    pub spec: WorkloadSpec,
    /// Deploy as a canary on this percentage of the shards, such as `5%`.
    #[schemars(with = "Option<String>")]
    pub canary: Option<CanaryShare>,
    /// The labels that a node must have to own shards.
    pub require_labels: BTreeMap<String, String>,
    /// The inherited fields that are stated with their default value, as opposed to omitted.
    #[schemars(skip)]
    pub stated_defaults: BTreeSet<InheritedField>,
}

/// A field whose value a workload keeps if a deploy omits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InheritedField {
    ShardFunction,
    StateScope,
    Callers,
    KeyLimits,
    HostOnly,
    RequireLabels,
    Pools,
}

impl InheritedField {
    const ALL: [InheritedField; 7] = [
        InheritedField::ShardFunction,
        InheritedField::StateScope,
        InheritedField::Callers,
        InheritedField::KeyLimits,
        InheritedField::HostOnly,
        InheritedField::RequireLabels,
        InheritedField::Pools,
    ];

    fn name(self) -> &'static str {
        match self {
            InheritedField::ShardFunction => "shard_function",
            InheritedField::StateScope => "state_scope",
            InheritedField::Callers => "callers",
            InheritedField::KeyLimits => "key_limits",
            InheritedField::HostOnly => "host_only",
            InheritedField::RequireLabels => REQUIRE_LABELS,
            InheritedField::Pools => "pools",
        }
    }
}

impl Manifest {
    /// Returns whether the deploy chooses a value for the field.
    pub fn states(&self, field: InheritedField) -> bool {
        let has_value = match field {
            InheritedField::ShardFunction => self.spec.shard_function.is_some(),
            InheritedField::StateScope => !self.spec.state_scope.is_default(),
            InheritedField::Callers => !self.spec.callers.is_default(),
            InheritedField::KeyLimits => !self.spec.key_limits.is_empty(),
            InheritedField::HostOnly => !self.spec.host_only.is_empty(),
            InheritedField::RequireLabels => !self.require_labels.is_empty(),
            InheritedField::Pools => !self.spec.pools.is_default(),
        };
        has_value || self.stated_defaults.contains(&field)
    }
}

const COMPONENT: &str = "component";
const CANARY: &str = "canary";
const REQUIRE_LABELS: &str = "require_labels";

/// The names of all manifest fields, in order.
static FIELD_NAMES: LazyLock<Vec<&str>> =
    LazyLock::new(|| SpecFields::names().chain([CANARY, REQUIRE_LABELS]).collect());

impl Serialize for Manifest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        let mut always = vec![COMPONENT, "config", "limits", "grants"];
        always.extend(self.stated_defaults.iter().map(|field| field.name()));
        for (name, value) in SpecFields::non_default(&self.spec, &always).0 {
            map.serialize_entry(&name, &value)?;
        }
        if let Some(share) = &self.canary {
            map.serialize_entry(CANARY, share)?;
        }
        if self.states(InheritedField::RequireLabels) {
            map.serialize_entry(REQUIRE_LABELS, &self.require_labels)?;
        }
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
        let manifest = Manifest { spec, ..splitter.rest };
        let is_stated_default =
            |field: &InheritedField| splitter.seen_fields.contains(&field.name()) && !manifest.states(*field);
        let stated_defaults = InheritedField::ALL.into_iter().filter(is_stated_default).collect();
        Ok(Manifest { stated_defaults, ..manifest })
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
        Ok(Manifest { spec, canary, require_labels, stated_defaults: BTreeSet::new() })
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
    fn stated_default_differs_from_omitted_field() {
        let digest = "07".repeat(32);
        let defaults = ["null", r#""shard""#, r#""open""#, "[]", "[]", "{}"];
        for (stated, default) in InheritedField::ALL.into_iter().zip(defaults) {
            let text = format!(r#"{{"component":"{digest}","{}":{default}}}"#, stated.name());
            let manifest: Manifest = serde_json::from_str(&text).unwrap();
            for field in InheritedField::ALL {
                assert_eq!(manifest.states(field), field == stated, "{text}");
            }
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
