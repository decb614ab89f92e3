//! `GET /v1/workloads/{name}/object?key=KEY`: the location of a key, and its recent calls as recorded by the
//! shard's owner.

use std::sync::Arc;

use axum::Json;
use axum::extract::{RawQuery, State};
use shardloom::problem::Problem;
use shardloom_api::location::{LOCATION, ObjectPlace, PlaceQuery};

use crate::admin::node_ids::format_node_id as id;
use crate::admin::peer_client::PeerApiClient;
use crate::ingress::admin_request::{PathParam, parse_query};
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/object`
pub async fn locate(
    State(server): State<Arc<NodeServer>>,
    RawQuery(raw_query): RawQuery,
    peers: PeerApiClient,
    PathParam(name): PathParam,
) -> Result<Json<ObjectPlace>, Problem> {
    let PlaceQuery { key, here } = parse_query(raw_query.as_deref().unwrap_or_default())?;
    let view = server.cluster.view();
    let unknown = || Problem::unknown_workload(&view, &name);
    let workload = view.workloads.get(&name).ok_or_else(unknown)?;
    let shard = server.router.shard_for_key(&view, workload, &key).await?;
    let owner = view.map.owner(shard);
    let calls = server.router.records.recent_calls.for_key(&name, &key);
    let local_location = ObjectPlace { shard: shard.0, owner: owner.map(id), calls, not_told: None };
    let Some(owner) = owner.filter(|owner| !here && *owner != view.this_node) else {
        return Ok(Json(local_location));
    };
    let request = PlaceQuery { key, here: true };
    let response = peers.get(&view, owner, &LOCATION, &name, &request).await;
    Ok(Json(match response {
        Ok(ObjectPlace { calls, .. }) => ObjectPlace { calls, ..local_location },
        Err(reason) => ObjectPlace {
            not_told: Some(format!("cannot fetch recent calls from the owner: {reason}")),
            ..local_location
        },
    }))
}
