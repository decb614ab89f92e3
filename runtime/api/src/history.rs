//! An object's restore points and earlier states. They need format level 11.

use crate::endpoint::EndpointScope::Workload;
use crate::endpoint::{Content, Endpoint, Verb};
use crate::objects::ObjectQuery;
use crate::sql::{decode_hex, encode_hex};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Admin;
use shardloom_protocol::history::{Moment, PastRequest, PastState, RestorePoints};

/// Lists an object's restore points.
pub const POINTS: Endpoint<ObjectQuery, (), RestorePoints> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/history",
    Admin,
    Workload,
    "List an object's restore points",
);

/// Reads a [`PastPage`](shardloom_protocol::history::PastPage), which is encoded with postcard.
pub const PAST: Endpoint<PastQuery> = Endpoint::new(
    Verb::Get,
    "/v1/workloads/{name}/past",
    Admin,
    Workload,
    "Read one page of an object's earlier state, in the CLI's format",
)
.with_response_content(Content::Bytes("application/octet-stream"));

/// Selects an earlier state by exactly one of `unix_ms`, `ago_ms`, `before_version` and `point`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PastQuery {
    /// The object's key.
    pub key: String,
    /// A time, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unix_ms: Option<u64>,
    /// A time, in milliseconds before the cluster's current time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ago_ms: Option<u64>,
    /// The version whose first write to the object follows the state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before_version: Option<u64>,
    /// The number of a restore point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point: Option<u64>,
    /// With `point`, the history's ID from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<u64>,
    /// With `history`, the first row of the page, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
}

impl PastQuery {
    pub fn new(key: &str, request: &PastRequest) -> PastQuery {
        let mut query = PastQuery { key: key.to_owned(), ..PastQuery::default() };
        match *request {
            PastRequest::First(Moment::UnixMs(time)) => query.unix_ms = Some(time),
            PastRequest::First(Moment::AgoMs(age)) => query.ago_ms = Some(age),
            PastRequest::First(Moment::BeforeVersion(version)) => query.before_version = Some(version),
            PastRequest::First(Moment::Point(point)) => query.point = Some(point),
            PastRequest::Next(state, ref start) => {
                query.point = Some(state.point);
                query.history = Some(state.history);
                query.start = Some(encode_hex(start));
            }
        }
        query
    }

    /// Returns `None` if the parameters do not fit together.
    pub fn to_request(&self) -> Option<PastRequest> {
        let moments = [
            self.unix_ms.map(Moment::UnixMs),
            self.ago_ms.map(Moment::AgoMs),
            self.before_version.map(Moment::BeforeVersion),
            self.point.map(Moment::Point),
        ];
        match (&Vec::from_iter(moments.into_iter().flatten())[..], self.history, &self.start) {
            (&[moment], None, None) => Some(PastRequest::First(moment)),
            (&[Moment::Point(point)], Some(history), Some(start)) => {
                Some(PastRequest::Next(PastState { history, point }, decode_hex(start)?.into()))
            }
            _ => None,
        }
    }
}
