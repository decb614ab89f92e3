//! The fields of a [`WorkloadSpec`] as ordered JSON, so that deploys and backups can omit unset fields.

use std::fmt;
use std::sync::LazyLock;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use shardloom_protocol::workload::WorkloadSpec;

/// Named fields in their original order. A [`Value`] would sort them.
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
    /// Returns the fields that differ from their defaults, plus those named in `always`.
    pub fn non_default(spec: &WorkloadSpec, always: &[&str]) -> SpecFields {
        let mut fields = SpecFields::all(spec);
        fields.0.retain(|field| always.contains(&field.0.as_str()) || !DEFAULTS.0.contains(field));
        fields
    }

    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        DEFAULTS.0.iter().map(|(name, _)| name.as_str())
    }

    fn all(spec: &WorkloadSpec) -> SpecFields {
        let fields = serde_json::to_vec(spec).and_then(|text| serde_json::from_slice(&text));
        fields.expect("a spec serializes to a JSON object")
    }
}

impl Serialize for SpecFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for SpecFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SpecFields, D::Error> {
        deserializer.deserialize_map(OrderedFieldsVisitor)
    }
}

struct OrderedFieldsVisitor;

impl<'de> Visitor<'de> for OrderedFieldsVisitor {
    type Value = SpecFields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<SpecFields, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(SpecFields)
    }
}
