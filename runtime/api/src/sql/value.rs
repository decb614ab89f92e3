//! The JSON form of SQL values. It is lossless even for parsers that read every number as a double.

use std::borrow::Cow;

use data_encoding::HEXLOWER_PERMISSIVE;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use shardloom_protocol::sql::SqlValue;

/// The largest integer that a double distinguishes from its neighbours.
const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;
const EXPECTED: &str = "an SQL value must be null, a boolean, a number, a string, or one of \
    {\"integer\": \"DIGITS\"}, {\"real\": \"NUMBER\"} and {\"blob\": \"HEX\"}";

/// An SQL value in a request or response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonSqlValue(pub SqlValue);

/// The form of values that JSON cannot hold directly.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum TaggedValue {
    Integer(String),
    Real(String),
    Blob(String),
}

/// Encodes a blob as lowercase hexadecimal digits.
pub fn encode_hex(bytes: &[u8]) -> String {
    HEXLOWER_PERMISSIVE.encode(bytes)
}

/// Decodes hexadecimal digits of either case.
pub fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()
}

impl Serialize for JsonSqlValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let tagged = match &self.0 {
            SqlValue::Null => return serializer.serialize_unit(),
            SqlValue::Text(text) => return serializer.serialize_str(text),
            SqlValue::Integer(integer) if integer.unsigned_abs() <= SAFE_INTEGER_MAX => {
                return serializer.serialize_i64(*integer);
            }
            SqlValue::Real(real) if real.is_finite() => return serializer.serialize_f64(*real),
            SqlValue::Integer(integer) => TaggedValue::Integer(integer.to_string()),
            SqlValue::Real(real) => TaggedValue::Real(real.to_string().replace("inf", "Infinity")),
            SqlValue::Blob(bytes) => TaggedValue::Blob(encode_hex(bytes)),
        };
        tagged.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for JsonSqlValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<JsonSqlValue, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer)?;
        parse(json.get()).map(JsonSqlValue).ok_or_else(|| D::Error::custom(EXPECTED))
    }
}

/// Parses one JSON value. Numbers bypass serde_json, whose parser may be off by one bit.
fn parse(json: &str) -> Option<SqlValue> {
    match json {
        "null" => Some(SqlValue::Null),
        "true" | "false" => Some(SqlValue::Integer((json == "true").into())),
        _ if json.starts_with('"') => serde_json::from_str(json).ok().map(SqlValue::Text),
        _ if json.starts_with('{') => match serde_json::from_str(json).ok()? {
            TaggedValue::Integer(digits) => digits.parse().ok().map(SqlValue::Integer),
            TaggedValue::Real(number) => number.parse().ok().map(SqlValue::Real),
            TaggedValue::Blob(digits) => decode_hex(&digits).map(SqlValue::Blob),
        },
        _ => json.parse().map(SqlValue::Integer).or_else(|_| json.parse().map(SqlValue::Real)).ok(),
    }
}

impl JsonSchema for JsonSqlValue {
    fn schema_name() -> Cow<'static, str> {
        "SqlValue".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let tagged = |name: &str, description: &str| {
            json_schema!({
                "type": "object",
                "properties": { name: { "type": "string", "description": description } },
                "required": [name],
            })
        };
        json_schema!({
            "description": "An SQL value.",
            "oneOf": [
                { "type": "null" },
                { "type": "number" },
                { "type": "string" },
                tagged("integer", "An integer of more than 53 bits, in decimal."),
                tagged("real", "`Infinity` or `-Infinity`."),
                tagged("blob", "The bytes of a blob, in hexadecimal."),
            ],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_json(json: &str) -> Option<SqlValue> {
        serde_json::from_str(json).ok().map(|value: JsonSqlValue| value.0)
    }

    #[test]
    fn json_format_is_stable() {
        for (value, json) in [
            (SqlValue::Null, "null"),
            (SqlValue::Integer(-9_007_199_254_740_991), "-9007199254740991"),
            (SqlValue::Integer(1 << 53), r#"{"integer":"9007199254740992"}"#),
            (SqlValue::Integer(i64::MIN), r#"{"integer":"-9223372036854775808"}"#),
            (SqlValue::Real(2.0), "2.0"),
            (SqlValue::Real(-0.0), "-0.0"),
            (SqlValue::Real(f64::NEG_INFINITY), r#"{"real":"-Infinity"}"#),
            (SqlValue::Text("a\0\"é".into()), r#""a\u0000\"é""#),
            (SqlValue::Blob(vec![0, 0xff]), r#"{"blob":"00ff"}"#),
            (SqlValue::Blob(Vec::new()), r#"{"blob":""}"#),
        ] {
            assert_eq!(serde_json::to_string(&JsonSqlValue(value.clone())).unwrap(), json);
            assert_eq!(from_json(json), Some(value));
        }
    }

    #[test]
    fn reals_keep_every_bit() {
        for step in 0..10_000_u64 {
            let value = SqlValue::Real(f64::from_bits(step.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 2));
            let json = serde_json::to_string(&JsonSqlValue(value.clone())).unwrap();
            assert_eq!(from_json(&json), Some(value));
        }
    }

    #[test]
    fn accepts_other_spellings_and_rejects_the_rest() {
        assert_eq!(from_json("9223372036854775807"), Some(SqlValue::Integer(i64::MAX)));
        assert_eq!(from_json(" true"), Some(SqlValue::Integer(1)));
        assert_eq!(from_json(r#"{ "blob": "Ab" }"#), Some(SqlValue::Blob(vec![0xab])));
        for json in ["[1]", "{}", r#"{"blob":"f"}"#, r#"{"integer":"9223372036854775808"}"#, r#"{"a":"1"}"#] {
            assert_eq!(from_json(json), None, "{json}");
        }
    }
}
