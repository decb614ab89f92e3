//! Uploads components to a cluster.

use std::path::Path;

use anyhow::{Context, bail};
use sha2::{Digest as _, Sha256};
use shardloom_api::components::{UPLOAD, UploadQuery, Uploaded};
use shardloom_api::status::STATUS;
use shardloom_control::features;
use shardloom_control::level::FormatLevel;
use shardloom_host::{inspect, level_11_import};
use shardloom_protocol::digest::Digest;

use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::progress;

/// The largest file that the CLI uploads. Nodes have their own, lower limit.
const FILE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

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
    check_node_builds(client, &bytes).with_context(|| display_path.to_string())?;
    let digest = Digest(Sha256::digest(&bytes).into());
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

/// Fails if a node is too old for the component's imports. Such a node would suggest
/// `--allow-missing-imports`, and its calls would then trap. All other errors are left to the upload.
fn check_node_builds(client: &Client, component: &[u8]) -> anyhow::Result<()> {
    let imports = inspect(component).map(|inspection| inspection.imports).unwrap_or_default();
    let imports = Vec::from_iter(imports.into_iter().map(|(name, _)| name));
    let Some(interface) = level_11_import(&imports) else { return Ok(()) };
    check_level(client, &format!("`{interface}`"), features::FRAME_AND_TEXT_IMPORTS)
}

/// Fails if a node's build is too old for `feature`.
pub(crate) fn check_level(
    client: &Client,
    feature: &str,
    FormatLevel(level): FormatLevel,
) -> anyhow::Result<()> {
    // The token may be limited to one workload.
    let Ok(status) = client.read(&STATUS) else { return Ok(()) };

    let outdated = status
        .value
        .nodes
        .iter()
        .filter(|node| node.build.as_ref().is_some_and(|build| build.formats < level));
    let names = Vec::from_iter(outdated.map(|node| node.name.as_str()));
    anyhow::ensure!(
        names.is_empty(),
        "{feature} requires format level {level}: first upgrade {}",
        names.join(", ")
    );
    Ok(())
}
