//! Uploads components to a cluster.

use shardloom_api::components::{UPLOAD, UploadQuery, Uploaded};
use shardloom_protocol::digest::Digest;

use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::progress;

/// Uploads the bytes of a component.
pub(crate) fn upload_bytes(
    client: &Client,
    digest: &Digest,
    bytes: &[u8],
    query: &UploadQuery,
) -> Result<(), ClientError> {
    let bar = progress::upload(bytes.len());
    let outgoing = OutgoingRequest::for_endpoint(&UPLOAD, &digest.to_string(), query)
        .header("content-type", "application/wasm")
        .body(bytes)
        .deadline(LONG_TIMEOUT)
        .progress(bar.clone());
    let upload_result = client.send_json::<Uploaded>(outgoing);
    bar.finish_and_clear();
    upload_result.map(drop)
}
