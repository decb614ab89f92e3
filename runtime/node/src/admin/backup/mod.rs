//! Reads shard state for a backup, in parts, while the shards keep serving.
//!
//! The owner snapshots the shard's state, waits until the snapshot is committed, and then returns it part by
//! part. This is an ordinary read (rule 18): it sees every write that was acknowledged before the request.
//! The snapshot is a fixed position in the shard's log, so it stays valid if the shard moves or is written
//! to. If the owner dies midway, the reader restarts the shard.
//!
//! Backups are restored by [`restore`]. [`database_export`] reads a single object's database in the same way.

pub mod database_export;
pub mod endpoints;
pub mod object_restore;
pub mod operation_endpoints;
pub mod restore;
pub mod restore_endpoints;
pub(crate) mod restored_rows;

use std::time::Duration;

use bytes::Bytes;
use shardloom::cluster::frozen::FrozenShard;
use shardloom::cluster::peers::RpcError;
use shardloom::problem::{Code, Problem};
use shardloom_objects::feed::is_feed_row;
use shardloom_objects::history::is_history_row;
use shardloom_protocol::peer::rpc::{self, Rpc};
use shardloom_protocol::peer::{ReadShard, ShardPart, TransferError};
use shardloom_protocol::shard_file::{
    ShardFileDecoder, ShardFileEncoder, ShardFileHeader, ShardFilePart, StateRow,
};
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep};

use crate::server::NodeServer;
use crate::server::backup_reads::BackupRead;

/// Maximum number of concurrent shard reads per node. Each one holds its shard's log in memory.
const READS_MAX: usize = 8;
/// Size of the rows in one part. A whole part is held in memory on two nodes.
const PART_BYTES: usize = 1 << 20;
/// Timeout for one part, including the commit and the transfer.
const PART_TIMEOUT: Duration = Duration::from_secs(20);
/// A read is aborted if no part is requested for this long, because its reader is gone or too slow.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of the shard log held in memory for one read. Without a limit, a slow read of a write-heavy
/// shard would exhaust memory.
const WAITING_BYTES_MAX: u64 = 128 << 20;
/// Interval between checks for reads that are idle or use too much memory.
const READ_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Prefix of the names of internal workloads, which are excluded from backups.
pub const INTERNAL_PREFIX: char = '.';

/// Periodically aborts reads and exports that are idle or hold too much log in memory.
pub async fn expire_reads(server: &NodeServer) {
    let is_active = |state: &FrozenShard, last_request: Instant| {
        last_request.elapsed() < IDLE_TIMEOUT && state.waiting_bytes() <= WAITING_BYTES_MAX
    };
    loop {
        sleep(READ_CHECK_INTERVAL).await;
        server.backup_reads.lock().retain(|_, read| is_active(&read.state, read.last_request));
        server.database_exports.lock().retain(|_, export| is_active(&export.state, export.last_request));
    }
}

/// Reads one part of a shard that this node serves. On error the read is dropped, and the caller must restart
/// the shard.
pub async fn read_local(server: &NodeServer, request: ReadShard) -> Result<ShardPart, TransferError> {
    if request.part == 0 {
        // The first part is only the header, so that checking a shard's position reads no rows.
        let (backup_read, header) = start_read(server, request.shard).await?;
        server.backup_reads.lock().insert(request.transfer, backup_read);
        return Ok(ShardPart { bytes: header, last: false });
    }
    // Remove the read from the table while it is in use, so that two requests cannot share it.
    let pending_read = server.backup_reads.lock().remove(&request.transfer);
    let mut backup_read = pending_read
        .filter(|backup_read| backup_read.next.0 == request.part)
        .ok_or_else(|| TransferError::Refused("the shard transfer was aborted: start it again".into()))?;
    let waiting_bytes = backup_read.state.waiting_bytes();
    if waiting_bytes > WAITING_BYTES_MAX {
        tracing::warn!(shard = %request.shard, waiting_bytes,
            "shard backup aborted: writes are outpacing it");
        return Err(TransferError::Busy);
    }
    let rows = read_rows(&backup_read.state, &backup_read.next.1).await?;
    let transfer_error = |error: &dyn std::fmt::Display| TransferError::Failed(error.to_string());
    let Some(next_start) = rows.last().map(|row| shardloom_objects::rows::next_key(&row.key)) else {
        return Ok(ShardPart { bytes: backup_read.encoder.finish(), last: true });
    };
    let workload_rows: Vec<StateRow> = rows.into_iter().filter(is_included).collect();
    let bytes = backup_read.encoder.rows(&workload_rows).map_err(|error| transfer_error(&error))?;
    backup_read.next = (request.part + 1, next_start);
    backup_read.last_request = Instant::now();
    server.backup_reads.lock().insert(request.transfer, backup_read);
    Ok(ShardPart { bytes, last: false })
}

/// Returns whether a row belongs in a backup.
pub fn is_included(row: &StateRow) -> bool {
    !is_internal(row) && !row.split_key().is_ok_and(|(_, key)| is_feed_row(&key) || is_history_row(&key))
}

/// Returns whether a row belongs to an internal workload.
pub fn is_internal(row: &StateRow) -> bool {
    row.split_key().is_ok_and(|(workload, _)| workload.starts_with(INTERNAL_PREFIX))
}

async fn read_rows(state: &FrozenShard, start: &Bytes) -> Result<Vec<StateRow>, TransferError> {
    let rows = state.read(start.clone(), PART_BYTES).await;
    rows.map_err(|error| TransferError::Failed(error.to_string()))
}

async fn start_read(server: &NodeServer, shard: ShardId) -> Result<(BackupRead, Bytes), TransferError> {
    if server.backup_reads.lock().len() >= READS_MAX {
        return Err(TransferError::Busy);
    }
    let permit = server.cluster.enter(shard).map_err(|_| TransferError::NotServed)?;
    // No backup runs during a restore, and the restore reads its own rows back.
    let state = server.cluster.restored_state(&server.cluster.view(), shard, permit.epoch());
    let state = state.ok_or(TransferError::NotServed)?;
    let frozen = state.freeze().await.map_err(|_| TransferError::NotServed)?;
    state.await_commit(frozen.tail().position).await?;
    if !permit.may_reply() {
        return Err(TransferError::NotServed);
    }
    server.content_tags.record(shard, frozen.tail());
    let mut encoder = ShardFileEncoder::default();
    let header = encoder.header(&ShardFileHeader { shard, tail: frozen.tail() });
    let next = (1, Bytes::new());
    Ok((BackupRead { state: frozen, encoder, next, last_request: Instant::now() }, header))
}

/// Reader that streams a shard's state from its owner through this node.
#[derive(Debug)]
pub struct ShardReader {
    owner: NodeId,
    request: ReadShard,
    /// Identifies the contents that are being read.
    pub etag: Option<String>,
}

impl ShardReader {
    /// Starts reading a shard, and returns the reader together with the first rows. Returns `None`
    /// if the shard still has the entity tag `known_etag`.
    pub async fn start(
        server: &NodeServer,
        shard: ShardId,
        known_etag: Option<&str>,
    ) -> Result<Option<(ShardReader, ShardPart)>, Problem> {
        let owner = owner(server, shard)?;
        let transfer = getrandom::u64();
        let transfer = transfer.map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
        let mut reader = ShardReader { owner, request: ReadShard { shard, transfer, part: 0 }, etag: None };
        let first = reader.next(server).await?;
        reader.etag = etag_of(server, owner, &first).await;
        if known_etag.is_some() && known_etag == reader.etag.as_deref() {
            reader.cancel(server).await;
            return Ok(None);
        }
        if first.last {
            return Ok(Some((reader, first)));
        }
        // Read some rows before the response starts, while an error can still be reported.
        let ShardPart { bytes, last } = reader.next(server).await?;
        Ok(Some((reader, ShardPart { bytes: [first.bytes, bytes].concat().into(), last })))
    }

    /// Releases the owner's snapshot. An owner of any release drops a read whose parts are out of order.
    async fn cancel(mut self, server: &NodeServer) {
        self.request.part += 1;
        let _ = self.next(server).await;
    }

    /// Reads the next part. After an error, the caller must restart the shard.
    pub async fn next(&mut self, server: &NodeServer) -> Result<ShardPart, Problem> {
        let read_request = self.request.clone();
        self.request.part += 1;
        let part = match self.owner == server.cluster.view().this_node {
            true => read_local(server, read_request).await,
            false => send_to_owner(server, self.owner, rpc::ReadShard(read_request)).await?,
        };
        part.map_err(|rejection| to_problem(self.request.shard, rejection))
    }
}

/// Returns the entity tag for a shard's first part. Without a tag, the next backup reads the shard again.
async fn etag_of(server: &NodeServer, owner: NodeId, first: &ShardPart) -> Option<String> {
    let mut decoder = ShardFileDecoder::default();
    decoder.feed(&first.bytes);
    let Ok(Some(ShardFilePart::Header(ShardFileHeader { shard, tail }))) = decoder.next_part() else {
        return None;
    };
    let view = server.cluster.view();
    let tag = if owner == view.this_node {
        server.content_tags.get(shard, tail)
    } else {
        send_to_owner(server, owner, rpc::ContentTag { shard, tail }).await.ok()?
    };
    Some(format!("\"{}-{}-{:016x}\"", tail.stamp.0, tail.position.0, tag?))
}

/// Returns a shard's owner according to this node's view.
pub fn owner(server: &NodeServer, shard: ShardId) -> Result<NodeId, Problem> {
    let view = server.cluster.view();
    if shard.0 >= view.shard_count() {
        let detail = format!("shard {shard} does not exist: the cluster has {} shards", view.shard_count());
        return Err(Problem::new(Code::BadRequest, detail));
    }
    let no_owner_error = || Problem::new(Code::ShardUnavailable, format!("shard {shard} has no owner"));
    view.map.owner(shard).ok_or_else(no_owner_error)
}

/// Sends an idempotent request to a shard's owner.
async fn send_to_owner<R: Rpc>(server: &NodeServer, owner: NodeId, request: R) -> Result<R::Reply, Problem> {
    let reply =
        server.rpc_with_relay(owner, TrafficClass::Bulk, request, Instant::now() + PART_TIMEOUT).await;
    reply.map_err(|error| match error {
        RpcError::Unexpected(reply) => {
            Problem::new(Code::Internal, format!("unexpected reply from the shard's owner: {reply:?}"))
        }
        error => Problem::new(Code::Resharding, format!("the shard's owner did not respond: {error}")),
    })
}

/// Converts the owner's rejection into an error for the caller.
pub fn to_problem(shard: ShardId, rejection: TransferError) -> Problem {
    match rejection {
        TransferError::NotServed => Problem::new(
            Code::Resharding,
            format!("shard {shard} is moving to a new owner, or is unavailable: see `shardloom status`"),
        ),
        TransferError::Busy => {
            Problem::new(Code::Overloaded, "too many shards are being backed up: try again later")
        }
        TransferError::Refused(reason) => Problem::new(Code::Refused, reason),
        TransferError::Failed(reason) => Problem::new(Code::Internal, reason),
    }
}
