//! Exports one object's database as an SQLite file. As for a backup, the owner snapshots the shard, waits
//! until the snapshot is committed, and returns it part by part while calls continue.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use shardloom::calls::lookup::check_not_restoring;
use shardloom::calls::task::sql::explain_missing_database;
use shardloom::cluster::frozen::FrozenShard;
use shardloom::cluster::state::ShardWriteError;
use shardloom::cluster::workload_state::WorkloadState;
use shardloom::problem::{Code, Problem};
use shardloom_host::StateError;
use shardloom_objects::parts::read_split_value;
use shardloom_objects::sql_pages::{self, HEAD_KEY, Head, PAGE_BYTES};
use shardloom_objects::staged_restore::{self, RestoreMarker};
use shardloom_objects::{erasure, object};
use shardloom_protocol::call::Executed;
use shardloom_protocol::peer::{TransferError, rpc};
use shardloom_protocol::sql::{DatabasePart, ReadDatabase};
use shardloom_sharding::ids::NodeId;
use shardloom_sharding::protocol::rules::AllRules;
use tokio::time::{Instant, sleep};

use super::{PART_BYTES, WAITING_BYTES_MAX, owner, send_to_owner, to_problem};
use crate::objects::inspect::object_scoped_workload;
use crate::server::NodeServer;
use crate::server::database_exports::{DatabaseExport, EXPORTS_MAX};

/// The delay between attempts to start an export while its shard is moving. A handover takes about as long.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Streams a database from its owner through this node.
#[derive(Debug)]
pub struct DatabaseReader {
    owner: NodeId,
    request: ReadDatabase,
    file_bytes: u64,
}

impl DatabaseReader {
    /// Takes the snapshot, and returns the reader together with the first part. Waits for a moving shard as
    /// long as a call would.
    pub async fn start(
        server: &NodeServer,
        name: &str,
        key: &str,
    ) -> Result<(DatabaseReader, Bytes), Problem> {
        let deadline = Instant::now() + Duration::from_millis(server.timings.call_default_ms);
        loop {
            match DatabaseReader::try_start(server, name, key).await {
                Err(Problem { code: Code::Resharding | Code::ShardUnavailable, .. })
                    if Instant::now() < deadline =>
                {
                    sleep(RETRY_DELAY).await
                }
                result => return result,
            }
        }
    }

    async fn try_start(
        server: &NodeServer,
        name: &str,
        key: &str,
    ) -> Result<(DatabaseReader, Bytes), Problem> {
        let workload = object_scoped_workload(server, name)?;
        let shard = server.router.shard_for_key(&server.cluster.view(), &workload, key).await?;
        let transfer = getrandom::u64().map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
        let request =
            ReadDatabase { workload: name.to_owned(), key: key.to_owned(), shard, transfer, offset: 0 };
        let mut reader = DatabaseReader { owner: owner(server, shard)?, request, file_bytes: 0 };
        let first = reader.read_part(server).await?;
        check_not_restoring(&server.cluster.view(), name)?;
        Ok((reader, first))
    }

    /// Returns the size of the whole file.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Reads the next part, or returns `None` at the end of the file. After an error, the export is lost.
    pub async fn next(&mut self, server: &NodeServer) -> Result<Option<Bytes>, Problem> {
        if self.request.offset >= self.file_bytes {
            return Ok(None);
        }
        self.read_part(server).await.map(Some)
    }

    async fn read_part(&mut self, server: &NodeServer) -> Result<Bytes, Problem> {
        let request = self.request.clone();
        let part = match self.owner == server.cluster.view().this_node {
            true => read_local(server, request).await,
            false => send_to_owner(server, self.owner, rpc::ReadDatabase(request)).await?,
        };
        match part {
            Ok(DatabasePart::Pages { bytes, file_bytes }) => {
                self.file_bytes = file_bytes;
                self.request.offset += bytes.len() as u64;
                Ok(bytes)
            }
            Ok(DatabasePart::Missing(reason)) => {
                Err(Problem::new(Code::NotFound, reason).executed(Executed::No))
            }
            Ok(DatabasePart::Restoring) => {
                Err(Problem::new(Code::ShardUnavailable, ShardWriteError::Restoring.to_string()))
            }
            Err(TransferError::Busy) => Err(Problem::new(
                Code::Overloaded,
                format!("the shard's owner is already exporting {EXPORTS_MAX} databases: try again later"),
            )),
            Err(rejection) => Err(to_problem(self.request.shard, rejection)),
        }
    }
}

/// Reads one part of a database on its owner. On error the export is dropped.
pub async fn read_local(server: &NodeServer, request: ReadDatabase) -> Result<DatabasePart, TransferError> {
    let mut export = if request.offset == 0 {
        match take_snapshot(server, &request).await? {
            Ok(export) => export,
            Err(reply) => return Ok(reply),
        }
    } else {
        // Remove the export from the table while it is in use, so that two requests cannot share it.
        let export = server.database_exports.lock().remove(&request.transfer);
        let is_usable = |export: &DatabaseExport| {
            export.offset == request.offset && export.state.waiting_bytes() <= WAITING_BYTES_MAX
        };
        let reason = "the export was idle for too long, or the shard's writes outpaced it";
        export.filter(is_usable).ok_or_else(|| TransferError::Refused(reason.into()))?
    };
    let transfer = request.transfer;
    let read =
        tokio::task::spawn_blocking(move || read_pages(&mut export, &request).map(|bytes| (export, bytes)));
    let (export, bytes) = read.await.map_err(to_failure)?.map_err(to_failure)?;
    let file_bytes = u64::from(export.head.page_count) * PAGE_BYTES as u64;
    if export.offset < file_bytes {
        server
            .database_exports
            .lock()
            .insert(transfer, DatabaseExport { last_request: Instant::now(), ..export });
    }
    Ok(DatabasePart::Pages { bytes, file_bytes })
}

/// Starts an export. The inner error is the reply if there is no database to export.
async fn take_snapshot(
    server: &NodeServer,
    request: &ReadDatabase,
) -> Result<Result<DatabaseExport, DatabasePart>, TransferError> {
    let ReadDatabase { workload, key, shard, .. } = request;
    let export_permit = server.database_exports.try_acquire().ok_or(TransferError::Busy)?;
    let permit = server.cluster.enter(*shard).map_err(|_| TransferError::NotServed)?;
    let state = server.cluster.state(*shard, permit.epoch()).ok_or(TransferError::NotServed)?;
    let frozen = state.freeze().await.map_err(|_| TransferError::NotServed)?;
    state.await_commit(frozen.tail().position).await?;
    if !permit.may_reply() {
        return Err(TransferError::NotServed);
    }
    if let Some(marker) = frozen.get(workload, &staged_restore::marker_row(key)).map_err(to_failure)?
        && RestoreMarker::decode(&marker).map_err(to_failure)?.hides_object(AllRules)
    {
        return Ok(Err(DatabasePart::Restoring));
    }
    let is_erased = frozen.get(workload, &erasure::marker_write(key).key).map_err(to_failure)?.is_some();
    let head = read_row(&frozen, request, HEAD_KEY).map_err(to_failure)?;
    let Some(head) = head.filter(|_| !is_erased) else {
        let view = WorkloadState::new(state, workload.as_str().into());
        let reason = explain_missing_database(&view, workload, key).map_err(to_failure)?;
        return Ok(Err(DatabasePart::Missing(reason)));
    };
    let head = Head::decode(&head).map_err(to_failure)?;
    Ok(Ok(DatabaseExport {
        state: frozen,
        head,
        offset: 0,
        last_request: Instant::now(),
        _permit: export_permit,
    }))
}

/// Reads the next pages, and advances the export. Blocks on disk I/O.
fn read_pages(export: &mut DatabaseExport, request: &ReadDatabase) -> Result<Bytes, StateError> {
    let sent_pages = (export.offset / PAGE_BYTES as u64) as usize;
    let mut bytes = BytesMut::new();
    for number in (1..=export.head.page_count).skip(sent_pages).take(PART_BYTES / PAGE_BYTES) {
        let row = read_row(&export.state, request, &sql_pages::page_key(number))?;
        bytes.extend_from_slice(&sql_pages::decode_page(&export.head, number, row.as_deref())?[..]);
    }
    export.offset += bytes.len() as u64;
    Ok(bytes.freeze())
}

/// Reads a row of the database's bucket. The pages of a large call are stored like large values.
fn read_row(state: &FrozenShard, request: &ReadDatabase, key: &[u8]) -> Result<Option<Bytes>, StateError> {
    let row = [object::prefix(&request.key), sql_pages::key_space().key(key)].concat();
    let get = |row: &[u8]| state.get(&request.workload, row);
    match get(&row)? {
        Some(value) if value.is_empty() => read_split_value(&get, &row),
        value => Ok(value),
    }
}

fn to_failure(error: impl std::fmt::Display) -> TransferError {
    TransferError::Failed(error.to_string())
}
