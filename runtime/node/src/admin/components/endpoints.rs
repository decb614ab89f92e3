//! `PUT` and `GET /v1/components/{sha256}`: component upload and download.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use ring::digest::{Context, SHA256};
use shardloom::guests::with_sources;
use shardloom::problem::{Code, Problem};
use shardloom_api::components::{UploadQuery, Uploaded};
use shardloom_host::{AdmitError, CompileError, ComponentRejection};
use shardloom_protocol::call::Executed;
use shardloom_protocol::digest::Digest;
use tokio::time::{Instant, timeout_at};

use crate::ingress::admin_request::{self, PathParam};
use crate::ingress::auth::Authorized;
use crate::server::NodeServer;

/// Accepts a component if it is complete, matches the digest in the path and can run. Otherwise nothing is
/// stored.
pub async fn upload(
    State(server): State<Arc<NodeServer>>,
    Authorized(authorization): Authorized,
    PathParam(sha256): PathParam,
    request: Request,
) -> Result<(StatusCode, Json<Uploaded>), Problem> {
    let digest: Digest =
        sha256.parse().map_err(|error| Problem::new(Code::BadRequest, format!("{error}")))?;
    let UploadQuery { allow_missing_imports } =
        admin_request::parse_query(request.uri().query().unwrap_or_default())?;
    let bytes_max = server.limits.component_bytes_max;
    let content_length = request.headers().get(header::CONTENT_LENGTH);
    let content_length = content_length.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if content_length.is_some_and(|bytes| bytes > bytes_max) {
        return Err(too_large(bytes_max));
    }
    if server.cluster.view().is_local_disk_full() {
        return Err(disk_full());
    }
    // Uploads are buffered in memory until they are admitted, so only a few may run at once.
    let Ok(_permit) = server.uploads.try_acquire() else {
        return Err(Problem::new(Code::Overloaded, "too many uploads are in progress on this node"));
    };
    let deadline = Instant::now() + server.deploy_deadline();
    let bytes = timeout_at(deadline, read_upload(request.into_body(), bytes_max, digest))
        .await
        .map_err(|_| Problem::new(Code::BadRequest, "the component upload timed out"))??;
    let known_digests = server.guests.host().digests().await.unwrap_or_default();
    let host = server.guests.host();
    let admission = async {
        match allow_missing_imports {
            true => host.admit_with_missing_imports(&bytes).await,
            false => host.admit(&bytes).await,
        }
    };
    let admission = timeout_at(deadline, admission)
        .await
        .map_err(|_| Problem::new(Code::BadRequest, "the component did not compile in time"))?
        .map_err(|error| admission_problem(&error, bytes_max))?;
    if !known_digests.contains(&digest) {
        server.cluster.record_audit(&authorization, "upload a component".into(), Some(digest), None).await;
    }
    let (sha256, world) = (digest.to_string(), admission.world.to_string());
    Ok((StatusCode::CREATED, Json(Uploaded { sha256, bytes: bytes.len(), world })))
}

/// Returns a component, fetching it from another node if necessary.
pub async fn download(
    State(server): State<Arc<NodeServer>>,
    PathParam(sha256): PathParam,
) -> Result<Response, Problem> {
    let digest: Digest =
        sha256.parse().map_err(|error| Problem::new(Code::BadRequest, format!("{error}")))?;
    let bytes = server.guests.bytes(&digest).await;
    let bytes =
        bytes.map_err(|error| Problem::new(Code::NotFound, error.to_string()).executed(Executed::No))?;
    Ok(([(header::CONTENT_TYPE, "application/wasm")], bytes).into_response())
}

async fn read_upload(mut body: Body, bytes_max: u64, digest: Digest) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::new();
    let mut hash = Context::new(&SHA256);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            Problem::new(
                Code::BadRequest,
                format!("the upload was interrupted after {} bytes: {error}", bytes.len()),
            )
        })?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() as u64 + data.len() as u64 > bytes_max {
            return Err(too_large(bytes_max));
        }
        hash.update(data);
        bytes.extend_from_slice(data);
    }
    let actual = Digest(hash.finish().as_ref().try_into().expect("a SHA-256 digest has 32 bytes"));
    if actual != digest {
        let detail = format!("the {} uploaded bytes have sha256 {actual}, not {digest}", bytes.len());
        return Err(Problem::new(Code::BadRequest, detail));
    }
    Ok(bytes)
}

fn too_large(bytes_max: u64) -> Problem {
    Problem::new(
        Code::BodyTooLarge,
        format!("the component exceeds {bytes_max} bytes (`limits.component_bytes_max`)"),
    )
}

fn disk_full() -> Problem {
    Problem::new(
        Code::DiskFull,
        "not enough disk space for the component on this node: free some, or upload to another node",
    )
}

fn admission_problem(error: &AdmitError, bytes_max: u64) -> Problem {
    match error {
        AdmitError::Compile(CompileError::Rejected(ComponentRejection::TooLarge { .. })) => {
            too_large(bytes_max)
        }
        AdmitError::Directory(source) if source.kind() == std::io::ErrorKind::StorageFull => disk_full(),
        error if error.is_retryable() => {
            let reason = with_sources(error);
            tracing::error!(reason, "failed to process uploaded component");
            Problem::new(Code::Internal, reason).executed(Executed::No)
        }
        error => Problem::new(Code::BadRequest, with_sources(error)),
    }
}
