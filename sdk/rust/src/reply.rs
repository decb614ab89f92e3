//! A handler's reply.

use serde::Serialize;

use crate::failure::Failure;

/// The headers and body that are returned to the caller.
///
/// `content-type` defaults to `application/octet-stream`. Hop-by-hop and `shardloom-*` headers are not sent
/// to the caller. The node itself reads `shardloom-feed` (see [`Feed`](crate::Feed)),
/// `shardloom-frame` and `shardloom-when-closed`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reply {
    /// The response headers, in order.
    pub headers: Vec<(String, String)>,
    /// The response body.
    pub body: Vec<u8>,
}

impl Reply {
    /// Creates a reply with no headers and no body.
    pub fn empty() -> Reply {
        Reply::default()
    }

    /// Creates a binary reply.
    pub fn bytes(body: impl Into<Vec<u8>>) -> Reply {
        Reply { headers: Vec::new(), body: body.into() }
    }

    /// Creates a plain text reply.
    pub fn text(body: impl Into<String>) -> Reply {
        Reply::bytes(body.into().into_bytes()).header("content-type", "text/plain; charset=utf-8")
    }

    /// Creates a JSON reply.
    ///
    /// # Errors
    /// Returns `failed` if the value cannot be serialized as JSON, such as a map with non-string keys.
    pub fn json(body: &(impl Serialize + ?Sized)) -> Result<Reply, Failure> {
        let body = serde_json::to_vec(body)
            .map_err(|error| Failure::Failed(format!("the reply cannot be serialized as JSON: {error}")))?;
        Ok(Reply::bytes(body).header("content-type", "application/json"))
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Reply {
        self.headers.push((name.into(), value.into()));
        self
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn constructors_set_content_type() {
        let text = Reply::text("3");
        assert_eq!(text.headers, [("content-type".to_owned(), "text/plain; charset=utf-8".to_owned())]);
        let json = Reply::json(&[1, 2]).unwrap().header("x-a", "b");
        assert_eq!(json.body, b"[1,2]");
        assert_eq!(json.headers[1], ("x-a".to_owned(), "b".to_owned()));
        assert!(Reply::bytes("raw").headers.is_empty());
    }

    #[test]
    fn unserializable_json_fails() {
        let non_string_keys = BTreeMap::from([((1, 2), 3)]);
        assert_matches!(Reply::json(&non_string_keys), Err(Failure::Failed(_)));
    }
}
