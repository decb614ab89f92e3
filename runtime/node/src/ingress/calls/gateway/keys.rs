//! Lists the object keys of a workload for a gateway that may call it. Only the gateway's own requests lead
//! here: this is no route of the client API, and a forward cannot name it.

use std::sync::Arc;

use axum::Json;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use shardloom::access::{Identity, RunRequest, Trigger, check_access};
use shardloom::calls::lookup::lookup_workload;
use shardloom::problem::{Code, Problem};
use shardloom_api::objects::{ObjectListQuery, Objects};
use shardloom_protocol::credentials::Credentials;
use shardloom_protocol::gateway::GatewayCaller;
use tokio::time::Instant;

use crate::ingress::admin_request::parse_query;
use crate::ingress::auth::CATCH_UP_TIMEOUT;
use crate::ingress::calls::workload_name;
use crate::objects::inspect;
use crate::server::NodeServer;

pub(super) const KEYS_PREFIX: &str = "/v1/keys/";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct KeysQuery {
    prefix: String,
    after: Option<String>,
    limit: Option<usize>,
}

#[derive(Serialize)]
struct KeyPage {
    keys: Vec<String>,
    /// The value of `after` for the next page, or null on the last page.
    next: Option<String>,
}

/// `GET /v1/keys/{workload}?prefix=PREFIX&after=KEY&limit=COUNT`
pub(super) async fn list(server: Arc<NodeServer>, caller: Arc<GatewayCaller>, request: Parts) -> Response {
    read_page(&server, &caller, &request).await.map(Json).into_response()
}

async fn read_page(server: &NodeServer, caller: &GatewayCaller, request: &Parts) -> Result<KeyPage, Problem> {
    let segment = request.uri.path().strip_prefix(KEYS_PREFIX).filter(|segment| !segment.contains('/'));
    let Some(segment) = segment.filter(|_| request.method == Method::GET) else {
        return Err(Problem::new(Code::UnknownRoute, "to list keys, send GET /v1/keys/WORKLOAD"));
    };
    let name = workload_name(segment, &request.extensions)?;
    let KeysQuery { prefix, after, limit } = parse_query(request.uri.query().unwrap_or_default())?;

    // No owner repeats the access check, so this node's grants must be current.
    let view = server.cluster.view_when(|view| view.lease_live, Instant::now() + CATCH_UP_TIMEOUT).await;
    if !view.lease_live {
        let message = "cannot authorize the listing because this node has no lease: retry";
        return Err(Problem::new(Code::NoLeader, message));
    }
    let run = RunRequest::new(lookup_workload(&view, &name)?, Trigger::KeyListing, "").with_grants(&view);
    check_access(&Identity::Client(Credentials::Gateway(caller.clone())), run, &view.access)?;

    let query = ObjectListQuery { prefix, after, limit, ..ObjectListQuery::default() };
    let Objects { objects, next, unknown_shards, .. } = inspect::list(server, &name, query).await?;
    if unknown_shards > 0 {
        let message = format!(
            "cannot list the keys of {name}, because {unknown_shards} shard(s) are unavailable: request this \
             page again"
        );
        return Err(Problem::new(Code::ShardUnavailable, message));
    }
    Ok(KeyPage { keys: objects, next })
}
