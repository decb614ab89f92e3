//! Passes the requests of an object's [staged restore](shardloom_objects::staged_restore) to its owner.

use std::ops::RangeInclusive;
use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::cluster::state::check_large_rows;
use shardloom::problem::{Code, Problem};
use shardloom_api::objects::{StagedRestoreQuery, StagedRestoreResult, StagedRestoreStep};
use shardloom_control::level::OWNER_REWINDS;
use shardloom_objects::extract::is_shared_row;
use shardloom_protocol::batch::ROW_BYTES_MAX;
use shardloom_protocol::history::PastState;
use shardloom_protocol::objects::{CommitMode, RestoreAction, RestoreRequest};
use shardloom_protocol::operation::Operation;
use shardloom_protocol::shard_file::StateRow;

use crate::objects::inspect::object_scoped_workload;
use crate::objects::internal_call::{restore_point, run, run_audited};
use crate::server::NodeServer;

/// The lifetime of staged rows after the client's last part, in milliseconds. A client retries a part for a
/// few minutes at most.
const TTL_MS_DEFAULT: u32 = 600_000;
/// The TTLs that a client may choose instead. Staged rows count towards no quota, so they must not stay long.
const TTL_MS_RANGE: RangeInclusive<u32> = 1_000..=3_600_000;

/// Runs one request through the object's call queue. The audit log records the commit.
pub async fn run_request(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    query: StagedRestoreQuery,
    rows: Vec<StateRow>,
) -> Result<StagedRestoreResult, Problem> {
    object_scoped_workload(server, name)?;
    // The switch could not write such a row, and a committed restore cannot be cancelled.
    let is_large = |row: &StateRow| is_shared_row(&row.key) && row.value.len() > ROW_BYTES_MAX;
    check_large_rows(server.cluster.view().format_level, || rows.iter().any(is_large))
        .map_err(|reason| Problem::new(Code::BodyTooLarge, reason))?;
    if query.point.is_some() && server.cluster.view().format_level < OWNER_REWINDS {
        let detail = format!("point requires format {OWNER_REWINDS}: upgrade all nodes first");
        return Err(Problem::new(Code::Refused, detail));
    }
    let action = to_action(&query, rows).map_err(|reason| Problem::new(Code::BadRequest, reason))?;
    let (key, operation) =
        (&query.key, Operation::Restore(Arc::new(RestoreRequest { id: query.restore, action })));
    if query.step != StagedRestoreStep::Commit {
        return Ok(StagedRestoreResult {
            complete: run(server, name, key, operation).await? == "true",
            restore_point: None,
        });
    }
    let source =
        if query.rewind.is_some() { "its history" } else { "a backup, an SQLite file or a migrated copy" };
    let reply = run_audited(
        server,
        authorization,
        format!("restore {key:?} in {name} from {source}"),
        name,
        key,
        operation,
    )
    .await?;
    Ok(StagedRestoreResult { complete: reply.body == "true", restore_point: restore_point(&reply) })
}

fn to_action(query: &StagedRestoreQuery, rows: Vec<StateRow>) -> Result<RestoreAction, String> {
    let part = || query.part.ok_or("this step requires the `part` query parameter");
    match query.step {
        StagedRestoreStep::Stage => Ok(RestoreAction::Stage { part: part()?, rows }),
        _ if !rows.is_empty() => Err("only the step `stage` has a body".into()),
        StagedRestoreStep::Begin => match query.ttl_ms.unwrap_or(TTL_MS_DEFAULT) {
            ttl_ms if TTL_MS_RANGE.contains(&ttl_ms) => Ok(RestoreAction::Begin { ttl_ms }),
            ttl_ms => Err(format!(
                "ttl_ms is {ttl_ms}; expected {} to {}",
                TTL_MS_RANGE.start(),
                TTL_MS_RANGE.end()
            )),
        },
        StagedRestoreStep::Commit => {
            let force = query.force;
            let mode = match (&query.database_stamp, query.if_absent) {
                _ if query.point.is_some() && query.rewind.is_none() => {
                    return Err("point requires rewind".into());
                }
                (None, false) => match (query.rewind, query.point) {
                    (Some(history), Some(point)) => {
                        CommitMode::RewindTo { state: PastState { history, point }, force }
                    }
                    (Some(history), None) => CommitMode::Rewind { history, force },
                    (None, _) => CommitMode::Replace,
                },
                _ if query.rewind.is_some() => {
                    return Err("rewind cannot be combined with another condition".into());
                }
                (None, true) => CommitMode::IfAbsent,
                (Some(stamp), false) => {
                    let stamp = u128::from_str_radix(stamp, 16)
                        .or(Err("database_stamp must be a hexadecimal number"))?;
                    if query.migration {
                        CommitMode::Migration { stamp }
                    } else {
                        CommitMode::Database { stamp }
                    }
                }
                (Some(_), true) => return Err("if_absent and database_stamp cannot be combined".into()),
            };
            Ok(RestoreAction::Commit { parts: part()?, mode })
        }
        StagedRestoreStep::End => Ok(RestoreAction::End),
    }
}
