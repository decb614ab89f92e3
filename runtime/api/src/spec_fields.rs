//! The fields of a [`WorkloadSpec`] as JSON, in their order: deploys and backups leave out what is not set.

use std::fmt;
use std::sync::LazyLock;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use shardloom_protocol::workload::WorkloadSpec;

/// Fields with their names. A [`Value`] would sort them.
#[derive(Debug, PartialEq)]
pub struct SpecFields(pub(crate) Vec<(String, Field)>);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Field {
    Nested(SpecFields),
    Plain(Value),
}

static DEFAULTS: LazyLock<SpecFields> = LazyLock::new(|| SpecFields::all(&WorkloadSpec::default()));

impl SpecFields {
    /// Those that are not as by default, and those that are named in `always`.
    pub fn set(spec: &WorkloadSpec, always: &[&str]) -> SpecFields {
        let mut fields = SpecFields::all(spec);
        fields.0.retain(|field| always.contains(&field.0.as_str()) || !DEFAULTS.0.contains(field));
        fields
    }

    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        DEFAULTS.0.iter().map(|(name, _)| name.as_str())
    }

    fn all(spec: &WorkloadSpec) -> SpecFields {
        let fields = serde_json::to_vec(spec).and_then(|text| serde_json::from_slice(&text));
        fields.expect("a spec is an object, and all its maps have text for keys")
    }
}

impl Serialize for SpecFields {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for SpecFields {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<SpecFields, D::Error> {
        from.deserialize_map(InOrder)
    }
}

struct InOrder;

impl<'de> Visitor<'de> for InOrder {
    type Value = SpecFields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<SpecFields, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(SpecFields)
    }
}
