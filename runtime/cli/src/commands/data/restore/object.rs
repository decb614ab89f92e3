//! Restores one object from a backup, replacing its current state.

use anyhow::{Context, ensure};
use bytes::Bytes;
use shardloom_api::Code;
use shardloom_api::objects::{ObjectQuery, REPLACE, REPLACED_BYTES_MAX, RowPatchResult};
use shardloom_objects::extract::{ObjectExtract, enqueue_in_flight, is_shared_row, shared_marker};
use shardloom_objects::rows::RowKind;
use shardloom_protocol::shard_file::{StateRow, encode_rows};

use super::reshard;
use super::steps::VerifiedBackup;
use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::commands::data::backup::sent_messages;
use crate::output;

/// Prefix of the error with which builds of format level 9 reject messages and idempotency records.
const LEVEL_9_REJECTION: &str = "these are not the values and timers of";

/// Returns an object's values, timers, messages and idempotency records from a backup. Fails if the backup
/// has no values, timers or messages for the object.
pub(crate) fn find(
    client: &Client,
    backup: &VerifiedBackup,
    workload: &str,
    key: &str,
) -> anyhow::Result<Vec<StateRow>> {
    let exists =
        |rows: &[(Bytes, Bytes)]| rows.iter().any(|(row, _)| RowKind::from_row(row) != Some(RowKind::Reply));
    let mut rows = Vec::new();
    let shards = backup.manifest.shards.iter().zip(&backup.contents);
    for (entry, _) in shards.filter(|(_, contents)| contents.names.contains(workload)) {
        let mut extract = ObjectExtract::new(key);
        let read_rows = |extract: &mut ObjectExtract<'_>| {
            backup.files.rows(entry, &mut |row| match row.split_key()? {
                (name, key) if name == workload => Ok(extract.add_row(key, row.value.clone())?),
                _ => Ok(()),
            })
        };
        read_rows(&mut extract)?;
        if extract.has_missing_parts() {
            read_rows(&mut extract)?;
        }
        rows.extend(extract.into_rows()?);
        if exists(&rows) {
            break;
        }
    }
    rows.extend(sent_messages::in_flight_to(&*backup.files, &backup.manifest.shards, workload, key)?);
    ensure!(exists(&rows), "the backup has no object {key:?} of {workload}; nothing was changed");
    let moved = reshard::moved_since(client, backup)?;
    enqueue_in_flight(key, &mut rows, |sender| moved.contains(sender) || moved.contains(workload));
    Ok(rows.into_iter().map(|(key, value)| StateRow { key, value }).collect())
}

/// Replaces the object's state with these rows. Below format level 10, restores only values and timers, and
/// prints a warning.
pub(crate) fn replace(client: &Client, workload: &str, key: &str, rows: &[StateRow]) -> anyhow::Result<()> {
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
    if response <= rows.len() {
        output::print_stderr(
            "shardloom: warning: only values and timers were restored. The object's messages and \
             idempotency records are unchanged: upgrade all nodes to restore them too",
        );
    }
    Ok(())
}

/// Returns the number of rows that the cluster has applied.
fn send<'a>(
    client: &Client,
    workload: &str,
    key: &str,
    rows: impl IntoIterator<Item = &'a StateRow>,
) -> anyhow::Result<usize> {
    let body = encode_rows(rows)?;
    ensure!(
        body.len() <= REPLACED_BYTES_MAX,
        "object {key:?} is {} bytes, over the limit of {REPLACED_BYTES_MAX} for --key. Restore its \
         workload into another cluster and copy the data from there",
        body.len()
    );
    let request =
        OutgoingRequest::for_endpoint(&REPLACE, workload, &ObjectQuery { key: key.to_owned() }).body(&body);
    let request = request.header("content-type", REPLACE.request_content.media_type()).deadline(LONG_TIMEOUT);
    let response = client
        .send_json::<RowPatchResult>(request)
        .with_context(|| format!("cannot restore object {key:?} of {workload}"))?;
    Ok(response.value.changes)
}

fn is_level_9_rejection(error: &anyhow::Error) -> bool {
    let Some(ClientError::Rejected { problem, .. }) = error.downcast_ref() else { return false };
    problem.is(Code::BadRequest) && problem.detail.starts_with(LEVEL_9_REJECTION)
}
