//! Restores one object from a backup, replacing its current state.

use shardloom_api::Code;
use shardloom_api::objects::{ObjectQuery, REPLACE, RowPatchResult};
use shardloom_backup::files::RowSink;
use shardloom_objects::extract::shared_marker;
use shardloom_protocol::objects::CommitMode;
use shardloom_protocol::shard_file::{StateRow, encode_rows};

use super::saved_object::SavedObject;
use crate::client::{Client, LONG_TIMEOUT, OutgoingRequest};
use crate::staged_object::{ObjectContents, PART_BYTES, StagedRestore, is_rejection};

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
    let contents = ObjectContents { workload, key, mode: CommitMode::Replace, row_count, read: &read };
    StagedRestore::begin(client, contents)?.complete()
}

fn replace_at_once(client: &Client, object: &SavedObject<'_>) -> anyhow::Result<Option<u64>> {
    let mut rows = Vec::new();
    object.read(&mut |row| {
        rows.push(row);
        Ok(())
    })?;
    // The marker makes the node replace the object's messages and idempotency records too.
    let (key, value) = shared_marker();
    rows.push(StateRow { key, value });
    let (query, body) = (ObjectQuery { key: object.key.to_owned() }, encode_rows(&rows)?);
    let request = OutgoingRequest::for_endpoint(&REPLACE, object.workload, &query)
        .header("content-type", REPLACE.request_content.media_type())
        .body(&body)
        .deadline(LONG_TIMEOUT);
    Ok(client.send_json::<RowPatchResult>(request)?.value.restore_point)
}
