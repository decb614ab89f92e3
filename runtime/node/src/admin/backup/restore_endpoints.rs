//! `/v1/admin/restore`: restores a backup. The client sends each workload's metadata, sends and verifies each
//! shard's rows, and then finishes the restore.

use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::rejection::BytesRejection;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use shardloom::problem::{Code, Problem};
use shardloom_api::backup::Kept;
use shardloom_api::objects::{ObjectQuery, REPLACED_BYTES_MAX, RowPatchResult, StagedRestoreResult};
use shardloom_api::restore::{Begin, Done, GivenUp, Restore, RestoreStage, RestoredShard, Restores, Which};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::RestoreRows;
use shardloom_protocol::shard_file::{StateRow, decode_rows};

use super::endpoints::parse_shard;
use crate::admin::backup::{object_restore as staged_restore, restore};
use crate::ingress::admin_request::{AdminRequest, PathParam, parse_query};
use crate::ingress::auth::Authorized;
use crate::objects::inspect;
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

/// `POST /v1/admin/restore/shards/{shard}?restore=NUMBER`
pub async fn shard(
    State(server): State<Arc<NodeServer>>,
    _: Authorized,
    PathParam(shard): PathParam,
    RawQuery(raw_query): RawQuery,
    rows: Result<Bytes, BytesRejection>,
) -> Result<Json<RestoredShard>, Problem> {
    let Which { restore } = parse_query(raw_query.as_deref().unwrap_or_default())?;
    let rows = rows.map_err(|error| match error.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            Problem::new(Code::BodyTooLarge, "too many rows: send smaller batches")
        }
        _ => Problem::new(Code::BadRequest, error.body_text()),
    })?;
    let shard = parse_shard(&shard)?;
    restore::write_rows(&server, RestoreRows { shard, restore, rows }).await?;
    Ok(Json(RestoredShard { shard: shard.0, state: RestoreStage::Begun }))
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
