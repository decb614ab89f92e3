//! Restores one object from a backup, replacing its current state.

use anyhow::ensure;
use shardloom_api::Code;
use shardloom_api::objects::{ObjectQuery, REPLACE, REPLACED_BYTES_MAX, RowPatchResult};
use shardloom_backup::files::RowSink;
use shardloom_objects::extract::{is_shared_row, shared_marker};
use shardloom_protocol::objects::CommitMode;
use shardloom_protocol::shard_file::{StateRow, encode_rows};

use super::saved_object::SavedObject;
use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::output;
use crate::staged_object::{ObjectContents, PART_BYTES, StagedRestore, is_rejection};

/// Prefix of the error with which builds of format level 9 reject messages and idempotency records.
const LEVEL_9_REJECTION: &str = "these are not the values and timers of";

/// Replaces the object's state: in one request if it is small, and otherwise in parts. Returns the restore
/// point from before the change.
pub(super) fn replace(client: &Client, object: &SavedObject<'_>) -> anyhow::Result<Option<u64>> {
    if object.bytes <= PART_BYTES {
        match replace_at_once(client, object) {
            // The rows to remove count too.
            Err(error) if is_rejection(&error, &[Code::BodyTooLarge]) => {}
            result => return result,
        }
    }
    let SavedObject { workload, key, row_count, .. } = *object;
    let read = |sink: &mut RowSink<'_>| object.read(sink);
    match StagedRestore::begin(
        client,
        ObjectContents { workload, key, mode: CommitMode::Replace, row_count, read: &read },
    ) {
        Ok(restore) => restore.complete(),
        // The node or the cluster is below format level 10.
        Err(error) if is_rejection(&error, &[Code::UnknownRoute, Code::Refused]) => {
            if object.bytes > REPLACED_BYTES_MAX {
                return Err(error.context(too_large_message(object.bytes)));
            }
            replace_at_once(client, object)
        }
        Err(error) => Err(error),
    }
}

/// Replaces the object's state in one request. Below format level 10, restores only values and timers, and
/// prints a warning.
fn replace_at_once(client: &Client, object: &SavedObject<'_>) -> anyhow::Result<Option<u64>> {
    let (SavedObject { workload, key, .. }, mut rows) = (object, Vec::new());
    object.read(&mut |row| {
        rows.push(row);
        Ok(())
    })?;
    let (marker_key, value) = shared_marker();
    let marker = StateRow { key: marker_key, value };
    let response = match send(client, workload, key, rows.iter().chain([&marker])) {
        Err(error) if is_level_9_rejection(&error) => {
            let object_rows: Vec<&StateRow> = rows.iter().filter(|row| !is_shared_row(&row.key)).collect();
            ensure!(
                !object_rows.is_empty(),
                "the backup has only messages for this object: upgrade all nodes to restore them"
            );
            send(client, workload, key, object_rows)?
        }
        response => response?,
    };
    // The count includes the marker only if the cluster has applied the shared rows.
    if response.changes <= rows.len() {
        output::print_stderr(
            "shardloom: warning: only values and timers were restored. The object's messages and \
             idempotency records are unchanged: upgrade all nodes to restore them too",
        );
    }
    Ok(response.restore_point)
}

fn send<'a>(
    client: &Client,
    workload: &str,
    key: &str,
    rows: impl IntoIterator<Item = &'a StateRow>,
) -> anyhow::Result<RowPatchResult> {
    let body = encode_rows(rows)?;
    ensure!(body.len() <= REPLACED_BYTES_MAX, too_large_message(body.len()));
    let request =
        OutgoingRequest::for_endpoint(&REPLACE, workload, &ObjectQuery { key: key.to_owned() }).body(&body);
    let request = request.header("content-type", REPLACE.request_content.media_type()).deadline(LONG_TIMEOUT);
    Ok(client.send_json::<RowPatchResult>(request)?.value)
}

fn too_large_message(bytes: usize) -> String {
    format!(
        "the object is {bytes} bytes, and until all nodes are upgraded, the limit for --key is \
         {REPLACED_BYTES_MAX}. Upgrade them, or restore the whole workload"
    )
}

fn is_level_9_rejection(error: &anyhow::Error) -> bool {
    let Some(ClientError::Rejected { problem, .. }) = error.downcast_ref() else { return false };
    problem.is(Code::BadRequest) && problem.detail.starts_with(LEVEL_9_REJECTION)
}
