//! `GET /v1/workloads/{name}/object?key=KEY`: where a key is, and its last calls. The shard's owner remembers
//! them.

use std::sync::Arc;

use axum::Json;
use axum::extract::{RawQuery, State};
use shardloom_api::place::{ObjectPlace, PLACE, PlaceQuery};

use super::neighbours::Neighbours;
use super::status::name as id;
use crate::front::asked::{Segment, query};
use crate::problem::Problem;
use crate::server::NodeServer;

/// `GET /v1/workloads/{name}/object`
pub async fn place(
    State(server): State<Arc<NodeServer>>,
    RawQuery(wanted): RawQuery,
    neighbours: Neighbours,
    Segment(name): Segment,
) -> Result<Json<ObjectPlace>, Problem> {
    let PlaceQuery { key, here } = query(wanted.as_deref().unwrap_or_default())?;
    let view = server.cluster.view();
    let unknown = || Problem::unknown_workload(&view, &name);
    let workload = view.workloads.get(&name).ok_or_else(unknown)?;
    let shard = server.router.place(&view, workload, &key).await?;
    let owner = view.map.owner(shard);
    let calls = server.router.records.last.of(&name, &key);
    let own = ObjectPlace { shard: shard.0, owner: owner.map(id), calls, not_told: None };
    let Some(owner) = owner.filter(|owner| !here && *owner != view.this_node) else { return Ok(Json(own)) };
    let asked = PlaceQuery { key, here: true };
    let told = neighbours.read((&view, owner), &PLACE, (&name, &asked)).await;
    Ok(Json(match told {
        Ok(ObjectPlace { calls, .. }) => ObjectPlace { calls, ..own },
        Err(why) => {
            ObjectPlace { not_told: Some(format!("cannot fetch recent calls from the owner: {why}")), ..own }
        }
    }))
}
