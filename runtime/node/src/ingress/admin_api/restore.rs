//! `/v1/admin/restore`: restores a backup. The client sends each workload's metadata, sends and verifies each
//! shard's rows, and then finishes the restore.

use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::rejection::BytesRejection;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use shardloom_api::backup::Kept;
use shardloom_api::objects::{ObjectQuery, REPLACED_BYTES_MAX, RowPatchResult, StagedRestoreResult};
use shardloom_api::restore::{
    Begin, Done, GivenUp, Restore, RestoreStage, RestoredShard, Restores, Step, StepName, Which,
};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::{self, RestoreRows, RestoreShard, RestoreStep};
use shardloom_protocol::shard_file::{StateRow, decode_rows};
use shardloom_sharding::ids::ShardId;

use super::backup::parse_shard;
use crate::access::AuthorizedAction;
use crate::ingress::admin_request::{AdminRequest, PathParam, parse_query};
use crate::ingress::auth::Authorized;
use crate::objects::{inspect, staged_restore};
use crate::operate::backup::{restore, restore_by_shard};
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// `GET /v1/admin/restore`
pub async fn show(server: Arc<NodeServer>, _: AdminRequest) -> Result<Restores, Problem> {
    let view = server.cluster.view();
    let under_way = view.restores.under_way.as_ref().map(|restore| Restore {
        restore: restore.number,
        backup: restore.backup.to_string(),
        names: Some(restore.names.keys().cloned().collect()),
    });
    let ended_restore = view.restores.ended.map(|(restore, backup)| restore_row(restore, backup));
    Ok(Restores { under_way, ended: ended_restore })
}

fn restore_row(restore: u64, backup: Digest) -> Restore {
    Restore { restore, backup: backup.to_string(), names: None }
}

/// `POST /v1/admin/restore`
pub async fn start(server: Arc<NodeServer>, request: AdminRequest<(), Begin>) -> Result<Restore, Problem> {
    let backup = request.body.backup;
    let restore = restore::begin(&server, &request.authorization, request.body).await?;
    Ok(restore_row(restore, backup))
}

/// `PUT /v1/admin/restore/names/{name}?restore=NUMBER`
pub async fn put_workload(
    server: Arc<NodeServer>,
    request: AdminRequest<Which, Kept>,
) -> Result<Done, Problem> {
    restore::record_name(
        &server,
        &request.authorization,
        request.query.restore,
        request.parameter,
        request.body.0,
    )
    .await?;
    Ok(Done {})
}

/// `POST /v1/admin/restore/end?restore=NUMBER`
pub async fn finish(server: Arc<NodeServer>, request: AdminRequest<Which>) -> Result<Done, Problem> {
    restore::end(&server, &request.authorization, request.query.restore).await?;
    Ok(Done {})
}

/// `DELETE /v1/admin/restore`
pub async fn abort(server: Arc<NodeServer>, request: AdminRequest) -> Result<GivenUp, Problem> {
    Ok(GivenUp { rows_deleted: restore::abort(&server, &request.authorization).await? })
}

/// `POST /v1/admin/restore/shards/{shard}?restore=NUMBER`, or `?backup=SHA256&step=begin|rows|end`
pub async fn shard(
    State(server): State<Arc<NodeServer>>,
    Authorized(authorization): Authorized,
    PathParam(shard): PathParam,
    RawQuery(step): RawQuery,
    rows: Result<Bytes, BytesRejection>,
) -> Result<Json<RestoredShard>, Problem> {
    let step: Step = parse_query(step.as_deref().unwrap_or_default())?;
    let rows = rows.map_err(|error| match error.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            Problem::new(Code::BodyTooLarge, "too many rows: send smaller batches")
        }
        _ => Problem::new(Code::BadRequest, error.body_text()),
    })?;
    let shard = parse_shard(&shard)?;
    let stage = match step {
        Step { restore: Some(restore), backup: None, step: None } => {
            restore::write_rows(&server, RestoreRows { shard, restore, rows }).await?;
            RestoreStage::Begun
        }
        Step { restore: None, backup: Some(backup), step: Some(step) } => {
            restore_single_shard(&server, &authorization, shard, backup, step, rows).await?
        }
        _ => return Err(Problem::new(Code::BadRequest, "the `restore` query parameter is required")),
    };
    Ok(Json(RestoredShard { shard: shard.0, state: stage }))
}

/// `PUT /v1/workloads/{name}/rows?key=KEY`
pub async fn object(
    State(server): State<Arc<NodeServer>>,
    Authorized(authorization): Authorized,
    PathParam(name): PathParam,
    RawQuery(raw_query): RawQuery,
    rows: Body,
) -> Result<Json<RowPatchResult>, Problem> {
    let ObjectQuery { key } = parse_query(raw_query.as_deref().unwrap_or_default())?;
    Ok(Json(inspect::replace(&server, &authorization, &name, &key, read_object_rows(rows).await?).await?))
}

/// `POST /v1/workloads/{name}/restore?key=KEY&restore=NUMBER&step=begin|stage|commit|end`
pub async fn staged_object(
    State(server): State<Arc<NodeServer>>,
    Authorized(authorization): Authorized,
    PathParam(name): PathParam,
    RawQuery(raw_query): RawQuery,
    rows: Body,
) -> Result<Json<StagedRestoreResult>, Problem> {
    let query = parse_query(raw_query.as_deref().unwrap_or_default())?;
    let rows = read_object_rows(rows).await?;
    Ok(Json(staged_restore::run_request(&server, &authorization, &name, query, rows).await?))
}

async fn read_object_rows(body: Body) -> Result<Vec<StateRow>, Problem> {
    let bad_request =
        |error: &dyn std::fmt::Display| Problem::new(Code::BadRequest, format!("invalid rows: {error}"));
    let bytes = to_bytes(body, REPLACED_BYTES_MAX).await.map_err(|error| bad_request(&error))?;
    decode_rows(bytes).map_err(|error| bad_request(&error))
}

/// Runs one step of a single-shard restore.
async fn restore_single_shard(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    shard: ShardId,
    backup: Digest,
    step: StepName,
    rows: Bytes,
) -> Result<RestoreStage, Problem> {
    let is_last_step = matches!(step, StepName::End);
    let step = match step {
        StepName::Begin => RestoreStep::Begin,
        StepName::Rows => RestoreStep::Rows(rows),
        StepName::End => RestoreStep::End,
    };
    let restore_result = restore_by_shard::restore(server, RestoreShard { shard, backup, step }).await;
    if is_last_step {
        // One audit entry per shard. The audit log merges consecutive ones.
        let rejection = restore_result.as_ref().err().map(|problem| problem.detail.clone());
        server
            .cluster
            .record_audit(authorization, "restore a shard from a backup".into(), Some(backup), rejection)
            .await;
    }
    restore_result.map(|stage| match stage {
        peer::RestoreStage::Begun => RestoreStage::Begun,
        peer::RestoreStage::Ended => RestoreStage::Ended,
    })
}
