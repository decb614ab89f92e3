//! `/v1/admin/backup`: serves the contents of a backup, namely each shard's state and the workload metadata
//! in the control log.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::stream;
use shardloom::problem::{Code, Problem};
use shardloom_api::backup::{BackupQuery, Kept, Retained, WorkloadPools};
use shardloom_control::ControlCommand;
use shardloom_control::operations::{RetainForBackup, RetainMessages};
use shardloom_protocol::peer::ShardPart;
use shardloom_sharding::ids::ShardId;

use crate::admin::backup::ShardReader;
use crate::ingress::admin_request::{AdminRequest, PathParam};
use crate::server::NodeServer;

/// Time for which messages are retained for a backup unless it renews. It covers an outage of the
/// network between the client and the cluster.
const RETENTION_MS: u64 = 15 * 60 * 1000;

/// `GET /v1/admin/backup/names`
pub async fn names(server: Arc<NodeServer>, _: AdminRequest) -> Result<BTreeMap<String, Kept>, Problem> {
    let view = server.cluster.view();
    if let Some(restore) = view.operations.restoring() {
        return Err(Problem::new(Code::Refused, restore.locked_error().to_string()));
    }
    if view.restores.under_way.is_some() {
        let detail = "a backup is being restored into this cluster: retry when that has finished";
        return Err(Problem::new(Code::Refused, detail));
    }
    Ok(server.cluster.saved_names().into_iter().map(|(name, saved)| (name, Kept(saved))).collect())
}

/// `GET /v1/admin/backup/pools`. Unlike the names, they are available during a restore, which may resume.
pub async fn pools(
    server: Arc<NodeServer>,
    _: AdminRequest,
) -> Result<BTreeMap<String, WorkloadPools>, Problem> {
    let names = server.cluster.saved_names().into_iter();
    Ok(names.filter_map(|(name, saved)| Some((name, WorkloadPools::from_saved(&saved)?))).collect())
}

/// `GET /v1/admin/backup/deletions`
pub async fn deletions(server: Arc<NodeServer>, _: AdminRequest) -> Result<BTreeMap<String, u64>, Problem> {
    Ok(server.cluster.deletions())
}

/// `POST /v1/admin/backup/messages`
pub async fn retain(
    server: Arc<NodeServer>,
    request: AdminRequest<BackupQuery>,
) -> Result<Retained, Problem> {
    if let Some(deadline) = retention_deadline(&server) {
        let command = match request.query.backup {
            Some(backup) => {
                ControlCommand::RetainForBackup(RetainForBackup { backup, until: Some(deadline) })
            }
            None => ControlCommand::RetainMessages(RetainMessages { until: deadline }),
        };
        server.cluster.write_and_await_all_nodes(&request.authorization, command).await?;
    }
    Ok(Retained {})
}

/// Returns the time until which a backup that starts or is renewed now retains messages.
pub fn retention_deadline(server: &NodeServer) -> Option<u64> {
    server.router.time.now().map(|now| now.saturating_add(RETENTION_MS))
}

/// `DELETE /v1/admin/backup/messages`
pub async fn release(
    server: Arc<NodeServer>,
    request: AdminRequest<BackupQuery>,
) -> Result<Retained, Problem> {
    if let Some(backup) = request.query.backup {
        let release = ControlCommand::RetainForBackup(RetainForBackup { backup, until: None });
        server.cluster.write_and_await_all_nodes(&request.authorization, release).await?;
    }
    Ok(Retained {})
}

/// `GET /v1/admin/backup/shards/{shard}`. A truncated body is recognizable by its missing end marker.
pub async fn read(
    State(server): State<Arc<NodeServer>>,
    PathParam(shard): PathParam,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let known_etag = headers.get(header::IF_NONE_MATCH).and_then(|etag| etag.to_str().ok());
    let Some((reader, first)) = ShardReader::start(&server, parse_shard(&shard)?, known_etag).await? else {
        return Ok(StatusCode::NOT_MODIFIED.into_response());
    };
    let etag = reader.etag.clone().map(|etag| [(header::ETAG, etag)]);
    let parts = stream::try_unfold(Some((reader, Some(first))), move |state| {
        let server = Arc::clone(&server);
        async move {
            let Some((mut reader, first)) = state else { return Ok(None) };
            let ShardPart { bytes, last } = match first {
                Some(first) => first,
                None => reader.next(&server).await.map_err(|problem| problem.detail)?,
            };
            Ok::<_, String>(Some((bytes, (!last).then_some((reader, None)))))
        }
    });
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, etag, Body::from_stream(parts)).into_response())
}

/// Parses a shard number from a path segment.
pub fn parse_shard(shard: &str) -> Result<ShardId, Problem> {
    let number = shard.parse().map_err(|_| Problem::new(Code::BadRequest, "the shard must be a number"));
    number.map(ShardId)
}
