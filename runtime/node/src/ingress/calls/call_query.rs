//! The query string of a call: `method`, and `key` for clients that cannot put it in the path.

use axum::http::Uri;
use shardloom_api::calls::CallQuery;

use super::percent_decode;
use crate::problem::{Code, Problem};

pub(super) fn parse(uri: &Uri) -> Result<CallQuery, Problem> {
    let mut query = CallQuery::default();
    for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        match pair.split_once('=') {
            Some(("method", name)) => query.method = percent_decode(&name.replace('+', " "), "the method")?,
            Some(("key", key)) => query.key = Some(percent_decode(&key.replace('+', " "), "the key")?),
            _ => {
                return Err(Problem::new(
                    Code::BadRequest,
                    "the query string of a call accepts only `method` and `key`",
                ));
            }
        }
    }
    Ok(query)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn method_is_optional_and_percent_decoded() {
        let parse_method = |uri: &'static str| parse(&Uri::from_static(uri)).map(|query| query.method);
        assert_eq!(parse_method("/x").unwrap(), "");
        assert_eq!(parse_method("/x?method=get%20it").unwrap(), "get it");
        assert_eq!(parse_method("/x?method=").unwrap(), "");
        assert_eq!(parse_method("/x?other=1").unwrap_err().code, Code::BadRequest);
        assert_eq!(parse_method("/x?method=%ff").unwrap_err().code, Code::BadRequest);
    }
}
