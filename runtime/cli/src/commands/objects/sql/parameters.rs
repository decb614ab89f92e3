//! The `--param` flag.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::ensure;
use shardloom_api::sql::{JsonSqlValue, SqlRequest, decode_hex};
use shardloom_protocol::sql::SqlValue;

/// The characters with which SQL introduces a parameter.
const PREFIXES: [char; 4] = [':', '@', '$', '?'];

/// One `--param`.
#[derive(Clone, Debug)]
pub(super) struct Parameter {
    /// A name or a position, without a prefix.
    name: String,
    value: SqlValue,
}

impl FromStr for Parameter {
    type Err = String;

    fn from_str(text: &str) -> Result<Parameter, String> {
        let parts =
            text.split_once('=').map(|(name, value)| (name.trim().trim_start_matches(PREFIXES), value));
        let (name, value) = parts
            .filter(|(name, _)| !name.is_empty())
            .ok_or("expected NAME=VALUE, such as who=ada for `:who`, or 1=ada for the first `?`")?;
        Ok(Parameter { name: name.to_owned(), value: parse_value(value)? })
    }
}

/// Parses a value. Digits are a number only if it prints the same, so that `007` and `1.10` lose nothing.
fn parse_value(text: &str) -> Result<SqlValue, String> {
    let quoted = |prefix: &str| text.strip_prefix(prefix)?.strip_suffix('\'');
    if let Some(digits) = quoted("x'").or_else(|| quoted("X'")) {
        let bytes =
            decode_hex(digits).ok_or("a blob needs two hexadecimal digits per byte, as in x'00ff'")?;
        return Ok(SqlValue::Blob(bytes));
    }
    Ok(match (quoted("'"), text.parse::<i64>(), text.parse::<f64>()) {
        (Some(inner), ..) => SqlValue::Text(inner.replace("''", "'")),
        (_, Ok(integer), _) if integer.to_string() == text => SqlValue::Integer(integer),
        (_, _, Ok(real)) if real.is_finite() && format!("{real:?}") == text => SqlValue::Real(real),
        _ if text.eq_ignore_ascii_case("null") => SqlValue::Null,
        _ => SqlValue::Text(text.to_owned()),
    })
}

/// Adds the parameters to a request. Fails if one is repeated, or if a position is skipped.
pub(super) fn bind(request: &mut SqlRequest, parameters: Vec<Parameter>) -> anyhow::Result<()> {
    let mut by_position = BTreeMap::new();
    for Parameter { name, value } in parameters {
        let previous = match name.parse::<usize>() {
            Ok(position) => by_position.insert(position, JsonSqlValue(value)),
            Err(_) => request.named_params.insert(name.clone(), JsonSqlValue(value)),
        };
        ensure!(previous.is_none(), "--param {name} is given twice");
    }
    for (expected, (position, value)) in (1..).zip(by_position) {
        ensure!(position == expected, "--param {expected} is missing: positions count from 1, without gaps");
        request.params.push(value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bind_all(flags: &[&str]) -> anyhow::Result<String> {
        let mut request = SqlRequest::default();
        bind(&mut request, flags.iter().map(|flag| flag.parse().unwrap()).collect())?;
        Ok(serde_json::to_string(&(request.params, request.named_params))?)
    }

    #[test]
    fn values_keep_their_spelling() {
        for (text, value) in [
            ("-42", SqlValue::Integer(-42)),
            ("1.5", SqlValue::Real(1.5)),
            ("NULL", SqlValue::Null),
            ("X'00fF'", SqlValue::Blob(vec![0, 0xff])),
            ("'42'", SqlValue::Text("42".into())),
            ("'it''s'", SqlValue::Text("it's".into())),
        ] {
            assert_eq!(parse_value(text), Ok(value));
        }
        for text in ["", "'", "007", "+49", "1.10", "1e5", "inf", "NaN", "9223372036854775808", "a=b", " 1"] {
            assert_eq!(parse_value(text), Ok(SqlValue::Text(text.into())));
        }
        assert!(parse_value("x'0'").is_err());
    }

    #[test]
    fn binds_by_position_or_name() {
        assert_eq!(bind_all(&["2=b=c", "?1=1"]).unwrap(), r#"[[1,"b=c"],{}]"#);
        assert_eq!(bind_all(&[":who=ada", "n="]).unwrap(), r#"[[],{"n":"","who":"ada"}]"#);
        assert!(bind_all(&["1=a", "3=c"]).unwrap_err().to_string().contains("--param 2 is missing"));
        assert!(bind_all(&["a=1", ":a=2"]).unwrap_err().to_string().contains("twice"));
        assert!(["ada", "=ada"].iter().all(|flag| flag.parse::<Parameter>().is_err()));
    }
}
