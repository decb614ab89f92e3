//! Converts between the values of the WIT interface and those that nodes and clients exchange.

use shardloom_protocol::sql::SqlValue as WireValue;

use super::SqlValue;

impl From<WireValue> for SqlValue {
    fn from(value: WireValue) -> SqlValue {
        match value {
            WireValue::Null => SqlValue::Null,
            WireValue::Integer(integer) => SqlValue::Integer(integer),
            WireValue::Real(real) => SqlValue::Real(real),
            WireValue::Text(text) => SqlValue::Text(text),
            WireValue::Blob(bytes) => SqlValue::Blob(bytes),
        }
    }
}

impl From<SqlValue> for WireValue {
    fn from(value: SqlValue) -> WireValue {
        match value {
            SqlValue::Null => WireValue::Null,
            SqlValue::Integer(integer) => WireValue::Integer(integer),
            SqlValue::Real(real) => WireValue::Real(real),
            SqlValue::Text(text) => WireValue::Text(text),
            SqlValue::Blob(bytes) => WireValue::Blob(bytes),
        }
    }
}
