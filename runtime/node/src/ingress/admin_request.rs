//! Parses admin API requests into their endpoint's query and body types, and reports anything that does not
//! match.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, Path, Request};
use http_body_util::{BodyExt, Collected, LengthLimitError, Limited};
use serde::de::DeserializeOwned;
use serde::de::value::{Error as ValueError, UnitDeserializer};
use shardloom::access::AuthorizedAction;
use shardloom::problem::{Code, Problem};
use shardloom_api::Endpoint;
use shardloom_api::endpoint::JSON_BODY_BYTES_MAX;
use shardloom_control::TokenRole;

use super::auth::Authorized;

/// A parsed admin API request.
#[derive(Debug)]
pub struct AdminRequest<Q = (), B = ()> {
    /// The authorization for this request.
    pub authorization: Arc<AuthorizedAction>,
    /// The role of the request's token.
    pub role: TokenRole,
    /// The percent-decoded path parameter, or empty if the endpoint has none.
    pub parameter: String,
    pub query: Q,
    /// The JSON body. An empty or `null` body is treated as `{}`.
    pub body: B,
}

/// Placeholder shown to the reader role instead of a config value, which may be a secret.
const HIDDEN: &str = "(hidden from readers)";

/// Hides config values, and errors that may quote them, from roles below deployer.
pub fn redact_values<'a>(role: TokenRole, values: impl Iterator<Item = &'a mut String>) {
    if role < TokenRole::Deployer {
        values.for_each(|value| HIDDEN.clone_into(value));
    }
}

impl<Q, B> AdminRequest<Q, B> {
    /// Returns whether the reply may contain keys. They are users' data, so they need the role that may list
    /// them.
    pub fn may_see_keys(&self) -> bool {
        shardloom_api::objects::LIST.role.is_none_or(|required| self.role >= required)
    }

    /// Hides the keys in a message, unless the caller may see them. Messages always put a key in double
    /// quotes.
    pub fn redact_keys(&self, message: &str) -> String {
        if self.may_see_keys() {
            return message.to_owned();
        }
        let mut redacted = String::new();
        let mut characters = message.chars();
        let mut is_quoted = false;
        while let Some(character) = characters.next() {
            match (character, is_quoted) {
                ('"', false) => redacted.push_str("(hidden)"),
                ('\\', true) => _ = characters.next(),
                (_, true) => {}
                (_, false) => redacted.push(character),
            }
            is_quoted ^= character == '"';
        }
        redacted
    }
}

impl<Q, B> AdminRequest<Q, B>
where
    Q: DeserializeOwned + 'static,
    B: DeserializeOwned + 'static,
{
    /// Parses a request that has passed its authorization guard.
    pub(crate) async fn parse<R: 'static>(
        endpoint: &Endpoint<Q, B, R>,
        request: Request,
    ) -> Result<AdminRequest<Q, B>, Problem> {
        let (mut parts, body) = request.into_parts();
        let Authorized(authorization) = Authorized::from_request_parts(&mut parts, &()).await?;
        let role = authorization.role();
        let parameter = match endpoint.path.contains('{') {
            true => PathParam::from_request_parts(&mut parts, &()).await?.0,
            false => String::new(),
        };
        let query = match endpoint.has_query() {
            true => parse_query(parts.uri.query().unwrap_or_default())?,
            false => unit_value("the query")?,
        };
        let body = match endpoint.has_body() {
            true => parse_json(&read_body(body).await?)?,
            false => unit_value("the body")?,
        };
        Ok(AdminRequest { authorization, role, parameter, query, body })
    }
}

pub(crate) fn parse_query<Q: DeserializeOwned>(text: &str) -> Result<Q, Problem> {
    let bad_request = |error| Problem::new(Code::BadRequest, format!("invalid query string: {error}"));
    serde_urlencoded::from_str(text).map_err(bad_request)
}

/// Produces the unit value for an endpoint that has no query or no body.
fn unit_value<T: DeserializeOwned>(description: &str) -> Result<T, Problem> {
    let unit: UnitDeserializer<ValueError> = UnitDeserializer::new();
    T::deserialize(unit).map_err(|error| Problem::new(Code::Internal, format!("{description}: {error}")))
}

/// Buffers a body of up to `JSON_BODY_BYTES_MAX` bytes.
pub(super) async fn read_body(body: Body) -> Result<Bytes, Problem> {
    let body_result = Limited::new(body, JSON_BODY_BYTES_MAX).collect().await;
    body_result.map(Collected::to_bytes).map_err(|error| match error.is::<LengthLimitError>() {
        true => Problem::new(Code::BodyTooLarge, format!("the body exceeds {JSON_BODY_BYTES_MAX} bytes")),
        false => Problem::new(Code::BadRequest, format!("cannot read the body: {error}")),
    })
}

fn parse_json<B: DeserializeOwned>(body: &Bytes) -> Result<B, Problem> {
    // Windows saves text with a byte order mark.
    let text = match body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body).trim_ascii() {
        b"" | b"null" => b"{}",
        text => text,
    };
    serde_json::from_slice(text)
        .map_err(|error| Problem::new(Code::BadRequest, format!("invalid body: {error}")))
}

/// Extracts the single path parameter, percent-decoded.
#[derive(Debug)]
pub struct PathParam(pub String);

impl<S: Send + Sync> FromRequestParts<S> for PathParam {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut axum::http::request::Parts,
        state: &S,
    ) -> Result<PathParam, Problem> {
        match Path::<String>::from_request_parts(parts, state).await {
            Ok(Path(segment)) => Ok(PathParam(segment)),
            Err(error) => Err(Problem::new(Code::BadRequest, error.body_text())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_bom_and_empty_body() {
        for text in ["\u{feff}{\"a\": 1}", " {\"a\": 1}\r\n"] {
            let value: serde_json::Value = parse_json(&Bytes::from(text)).unwrap();
            assert_eq!(value["a"], 1);
        }
        assert_eq!(parse_json::<serde_json::Value>(&Bytes::new()).unwrap(), serde_json::json!({}));
        assert!(parse_json::<serde_json::Value>(&Bytes::from_static(b"{")).is_err());
    }
}
