//! Endpoint definitions: the method, path, required role, and request and response types.

use std::any::TypeId;
use std::marker::PhantomData;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use shardloom_control::TokenRole;

/// Maximum size of a JSON request body. It is enough for a deploy with all its settings.
pub const JSON_BODY_BYTES_MAX: usize = 2 << 20;

/// The HTTP method of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// GET, which also covers HEAD.
    Get,
    /// POST.
    Post,
    /// PUT.
    Put,
    /// DELETE.
    Delete,
    /// Any method.
    Any,
}

impl Verb {
    /// Returns the HTTP method name, or `GET` for `Any`.
    pub const fn name(self) -> &'static str {
        match self {
            Verb::Get | Verb::Any => "GET",
            Verb::Post => "POST",
            Verb::Put => "PUT",
            Verb::Delete => "DELETE",
        }
    }
}

/// The resource that an endpoint accesses. Used to authorize tokens that are restricted to some workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointScope {
    /// The workload named by the first path parameter.
    Workload,
    /// The workload named by the `workload` query parameter, or the cluster if it is absent.
    WorkloadInQuery,
    /// The cluster as a whole.
    Cluster,
    /// Neither a workload nor the cluster: the caller's own token, data addressed only by digest, or a list
    /// that is filtered to the token's workloads.
    Shared,
}

/// Returns whether the path names a workload. An application has the name of its gateway.
const fn is_workload_path(path: &str) -> bool {
    starts_with(path, "/v1/workloads/{name}") || starts_with(path, "/v1/applications/{name}")
}

const fn starts_with(path: &str, prefix: &str) -> bool {
    let (path, prefix) = (path.as_bytes(), prefix.as_bytes());
    let mut offset = 0;
    while offset < prefix.len() {
        if offset == path.len() || path[offset] != prefix[offset] {
            return false;
        }
        offset += 1;
    }
    true
}

/// The format of a request or response body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// A single JSON value of the endpoint's type.
    Json,
    /// One JSON object of the endpoint's type per line.
    JsonLines,
    /// Server-sent events whose data has the endpoint's type.
    Events,
    /// Raw bytes with this media type.
    Bytes(&'static str),
}

impl Content {
    pub const fn media_type(self) -> &'static str {
        match self {
            Content::Json => "application/json",
            Content::JsonLines => "application/x-ndjson",
            Content::Events => "text/event-stream",
            Content::Bytes(kind) => kind,
        }
    }
}

/// An API endpoint with its query, request body and response types. `()` means that there is none.
#[derive(Debug)]
pub struct Endpoint<Q = (), B = (), R = ()> {
    pub verb: Verb,
    /// The path, with parameters in braces.
    pub path: &'static str,
    /// The required role, or `None` if the endpoint is public.
    pub role: Option<TokenRole>,
    /// The accessed resource, used to authorize tokens that are restricted to some workloads.
    pub scope: EndpointScope,
    /// A one-line description.
    pub summary: &'static str,
    pub request_content: Content,
    pub response_content: Content,
    /// The HTTP status on success.
    pub status: u16,
    types: PhantomData<fn(Q, B) -> R>,
}

impl<Q, B, R> Endpoint<Q, B, R> {
    /// Creates an endpoint that requires a token with at least this role and with access to this scope.
    pub const fn new(
        verb: Verb,
        path: &'static str,
        role: TokenRole,
        scope: EndpointScope,
        summary: &'static str,
    ) -> Self {
        assert!(
            is_workload_path(path) == matches!(scope, EndpointScope::Workload),
            "the path must name a workload if and only if the scope is `Workload`"
        );
        Endpoint { role: Some(role), scope, ..Endpoint::public(verb, path, summary) }
    }

    /// Creates an endpoint that requires no token.
    pub const fn public(verb: Verb, path: &'static str, summary: &'static str) -> Self {
        let (request_content, response_content, status) = (Content::Json, Content::Json, 200);
        let scope = EndpointScope::Shared;
        Endpoint {
            verb,
            path,
            role: None,
            scope,
            summary,
            request_content,
            response_content,
            status,
            types: PhantomData,
        }
    }

    /// Sets the request body format, which defaults to JSON.
    #[must_use]
    pub const fn with_request_content(self, request_content: Content) -> Self {
        Endpoint { request_content, ..self }
    }

    /// Sets the response body format, which defaults to JSON.
    #[must_use]
    pub const fn with_response_content(self, response_content: Content) -> Self {
        Endpoint { response_content, ..self }
    }

    /// Sets the success status to 201, for endpoints that create a resource.
    #[must_use]
    pub const fn creates(self) -> Self {
        Endpoint { status: 201, ..self }
    }
}

impl<Q: 'static, B: 'static, R: 'static> Endpoint<Q, B, R> {
    pub fn has_query(&self) -> bool {
        is_non_unit::<Q>()
    }

    pub fn has_body(&self) -> bool {
        is_non_unit::<B>() || matches!(self.request_content, Content::Bytes(_))
    }
}

impl<Q: Serialize, B, R> Endpoint<Q, B, R> {
    /// Returns the request target: the path with `parameter` substituted, followed by the query string.
    pub fn target(&self, parameter: &str, query: &Q) -> String {
        let path = match (self.path.find('{'), self.path.find('}')) {
            (Some(start), Some(end)) => {
                format!("{}{}{}", &self.path[..start], encode_segment(parameter), &self.path[end + 1..])
            }
            _ => self.path.to_owned(),
        };
        // Query types are flat, so serialization cannot fail.
        match serde_urlencoded::to_string(query).unwrap_or_default() {
            query if query.is_empty() => path,
            query => format!("{path}?{query}"),
        }
    }
}

impl<Q, B, R> Endpoint<Q, B, R>
where
    Q: JsonSchema + 'static,
    B: JsonSchema + 'static,
    R: JsonSchema + 'static,
{
    /// Erases the type parameters, so that different endpoints can be listed together.
    pub fn operation(&self) -> Operation {
        Operation {
            verb: self.verb,
            path: self.path,
            role: self.role,
            scope: self.scope,
            summary: self.summary,
            request_content: self.request_content,
            response_content: self.response_content,
            query: schema_fn::<Q>(),
            body: schema_fn::<B>(),
            reply: schema_fn::<R>(),
        }
    }
}

/// A function that generates a type's JSON schema.
pub type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// A type-erased [`Endpoint`], used to generate the OpenAPI description.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub verb: Verb,
    /// The path, with parameters in braces.
    pub path: &'static str,
    /// The required role, or `None` if the endpoint is public.
    pub role: Option<TokenRole>,
    pub scope: EndpointScope,
    /// A one-line description.
    pub summary: &'static str,
    pub request_content: Content,
    pub response_content: Content,
    /// The schema of the query.
    pub query: Option<SchemaFn>,
    /// The schema of the request body.
    pub body: Option<SchemaFn>,
    /// The schema of the response.
    pub reply: Option<SchemaFn>,
}

fn is_non_unit<T: 'static>() -> bool {
    TypeId::of::<T>() != TypeId::of::<()>()
}

fn schema_fn<T: JsonSchema + 'static>() -> Option<SchemaFn> {
    is_non_unit::<T>().then_some(|generator| generator.subschema_for::<T>())
}

/// The characters to percent-encode in a path segment. The dot is included so that the key `..` stays a key.
const SEGMENT_ENCODE_SET: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');

/// Percent-encodes text for use as a single path segment or query value.
pub fn encode_segment(text: &str) -> String {
    utf8_percent_encode(text, &SEGMENT_ENCODE_SET).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Query {
        to: Option<u64>,
        name: &'static str,
    }

    #[test]
    fn target_includes_parameter_and_query() {
        let endpoint: Endpoint<Query> =
            Endpoint::new(Verb::Post, "/v1/things/{name}/turn", TokenRole::Admin, EndpointScope::Cluster, "");
        let target = endpoint.target("a/b", &Query { to: None, name: "x&y" });
        assert_eq!(target, "/v1/things/a%2Fb/turn?name=x%26y");
        let plain_endpoint: Endpoint = Endpoint::public(Verb::Get, "/healthz", "");
        assert_eq!(plain_endpoint.target("", &()), "/healthz");
        assert!(endpoint.has_query() && !endpoint.has_body() && !plain_endpoint.has_query());
    }
}
