//! Uploads components to a cluster, and downloads them.

use std::path::Path;

use anyhow::{Context, bail};
use shardloom_api::components::{DOWNLOAD, UPLOAD, UploadQuery, Uploaded};
use shardloom_protocol::digest::Digest;

use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::progress;

/// The largest file that the CLI uploads. Nodes have their own, lower limit.
const FILE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

pub(crate) fn download(client: &Client, digest: &Digest) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    client.download(&DOWNLOAD.target(&digest.to_string(), &()), LONG_TIMEOUT, &mut bytes)?;
    Ok(bytes)
}

/// Uploads a component and returns its digest.
pub(crate) fn upload(client: &Client, file: &Path, query: &UploadQuery) -> anyhow::Result<Digest> {
    let display_path = file.display();
    let size = std::fs::metadata(file).with_context(|| display_path.to_string())?.len();
    if size > FILE_BYTES_MAX {
        bail!("{display_path} is too large to be a component ({size} bytes)");
    }
    let bytes = std::fs::read(file).with_context(|| display_path.to_string())?;
    if bytes.is_empty() {
        bail!("{display_path} is empty");
    }
    let digest = Digest::compute(&bytes);
    let is_webassembly = bytes.starts_with(b"\0asm");
    let advice =
        if is_webassembly { "" } else { " (if it is source code, pass the directory of its project)" };
    upload_bytes(client, &digest, &bytes, query).with_context(|| format!("{display_path}{advice}"))?;
    Ok(digest)
}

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
