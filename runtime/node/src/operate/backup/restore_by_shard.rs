//! Shard-by-shard restore, as used by clients of the first release, which deploy the workloads themselves.
//!
//! Each shard stores a restore marker in the state of an internal workload. The marker records the backup and
//! whether the restore has ended. Rows are accepted only between the start and the end, and only while no
//! workload is deployed. As a result, no call sees partial state, an interrupted restore can resume, and a
//! delayed restore message has no effect. A marker is valid only while the shard has other rows.

use bytes::Bytes;
use shardloom_control::RestoreError;
use shardloom_host::StateError;
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::{RestoreShard, RestoreStage, RestoreStep, TransferError, rpc};

use super::restored_rows::{RestoreWriter, to_batches};
use crate::cluster::state::{ShardState, batch};
use crate::operate::backup;
use crate::problem::Problem;
use crate::server::NodeServer;
use crate::view::View;

/// Internal workload that stores the marker. Deployed workloads cannot have this name.
const MARKER_WORKLOAD: &str = ".restore";
/// Row key of the marker. The value is the backup's 32-byte digest followed by 0, or by 1 once the restore
/// has ended.
const MARKER_KEY: &[u8] = b"mark";

/// Restore progress, as stored on the shard.
struct RestoreMarker {
    backup: Digest,
    stage: RestoreStage,
}

/// Executes a restore step, forwarding it to the shard's owner if necessary. Every step is idempotent. After
/// any error other than a rejection, the outcome is unknown.
pub async fn restore(server: &NodeServer, step: RestoreShard) -> Result<RestoreStage, Problem> {
    let (shard, owner) = (step.shard, backup::owner(server, step.shard)?);
    let result = match owner == server.cluster.view().this_node {
        true => restore_local(server, step).await,
        false => backup::send_to_owner(server, owner, rpc::RestoreShard(step)).await?,
    };
    result.map_err(|rejection| backup::to_problem(shard, rejection))
}

/// Executes a restore step on a shard that this node serves. Errors are as for [`restore`].
pub async fn restore_local(server: &NodeServer, step: RestoreShard) -> Result<RestoreStage, TransferError> {
    let RestoreShard { shard, backup, step } = step;
    let writer = RestoreWriter::enter(server, shard)?;
    let reject = |reason: &str| Err(TransferError::Refused(reason.to_owned()));
    let marker = read_marker(&writer.state)?;
    let (batches, stage) = match (marker, step) {
        (_, RestoreStep::Begin)
            if check_nothing_deployed(&server.cluster.view()).is_ok()
                && !has_workload_rows(&writer).await? =>
        {
            (vec![marker_batch(backup, RestoreStage::Begun)], RestoreStage::Begun)
        }
        (Some(marker), _) if marker.backup != backup => {
            return reject("it is being restored from another backup; restore into a new cluster");
        }
        (Some(RestoreMarker { stage: RestoreStage::Ended, .. }), RestoreStep::Rows(_)) => {
            return reject("its restore has already finished");
        }
        (Some(marker), RestoreStep::Begin) => (Vec::new(), marker.stage),
        (Some(RestoreMarker { stage: RestoreStage::Ended, .. }), RestoreStep::End) => {
            (Vec::new(), RestoreStage::Ended)
        }
        (None, RestoreStep::Begin) => {
            return reject("it already has state; restore into a new cluster");
        }
        (None, _) => return reject("its restore has not started"),
        (Some(_), RestoreStep::Rows(rows)) => (to_batches(rows)?, RestoreStage::Begun),
        (Some(_), RestoreStep::End) => (vec![marker_batch(backup, RestoreStage::Ended)], RestoreStage::Ended),
    };
    writer.write(batches, check_nothing_deployed).await?;
    Ok(stage)
}

fn check_nothing_deployed(view: &View) -> Result<(), String> {
    if view.restores.under_way.is_some() {
        return Err(RestoreError::UnderWay.to_string());
    }
    match view.workloads.keys().next() {
        None => Ok(()),
        Some(name) => Err(format!(
            "workload {name} is deployed, and its calls may have changed the state: restore into a new \
             cluster"
        )),
    }
}

/// Returns whether the shard has any workload rows.
async fn has_workload_rows(writer: &RestoreWriter<'_>) -> Result<bool, TransferError> {
    let frozen = writer.state.freeze().await.map_err(|error| failed(&error))?;
    let mut start = Bytes::new();
    loop {
        let rows = frozen.read(start, 0).await.map_err(|error| failed(&error))?;
        match rows.last() {
            None => return Ok(false),
            Some(_) if !rows.iter().all(backup::is_internal) => return Ok(true),
            Some(last) => start = shardloom_objects::rows::next_key(&last.key),
        }
    }
}

fn failed(error: &StateError) -> TransferError {
    TransferError::Failed(error.to_string())
}

fn read_marker(state: &ShardState) -> Result<Option<RestoreMarker>, TransferError> {
    let Some(row) = state.get(MARKER_WORKLOAD, MARKER_KEY).map_err(|error| failed(&error))? else {
        return Ok(None);
    };
    let backup = row.first_chunk::<32>().copied().map(Digest);
    match (backup, row.get(32..)) {
        (Some(backup), Some([0])) => Ok(Some(RestoreMarker { backup, stage: RestoreStage::Begun })),
        (Some(backup), Some([1])) => Ok(Some(RestoreMarker { backup, stage: RestoreStage::Ended })),
        _ => Err(TransferError::Failed("invalid restore marker".into())),
    }
}

fn marker_batch(backup: Digest, stage: RestoreStage) -> WriteBatch {
    let ended_flag = u8::from(stage == RestoreStage::Ended);
    let value = [&backup.0[..], &[ended_flag]].concat().into();
    batch(MARKER_WORKLOAD, vec![Change { key: Bytes::from_static(MARKER_KEY), value: Some(value) }])
}
