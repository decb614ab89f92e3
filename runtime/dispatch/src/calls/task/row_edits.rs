//! Operator edits of an object's rows. The reply is the number of changed rows, in decimal.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_host::{StateView, Write};
use shardloom_objects::extract::{is_shared_row, replace_shared, replace_state};
use shardloom_objects::feed::FeedChange;
use shardloom_objects::object::scope_writes;
use shardloom_protocol::call::GuestReply;
use shardloom_protocol::objects::RowChanges;
use shardloom_protocol::workload::StateScope;

use super::call::AuthorizedCall;
use super::erasure::idempotency_record_writes;
use super::gate::LogEffect;
use super::reply::CallCompletion;
use super::reply::empty_reply;
use super::write::{CallChanges, SharedRowsChange};
use crate::cluster::state::ShardWriteError;
use crate::problem::{Code, Problem};

impl AuthorizedCall<'_> {
    /// Edits an object's rows. The edit is queued and logged like a call, but runs no guest.
    pub(super) async fn edit_rows(&self, changes: &RowChanges) -> CallCompletion {
        let writes = scope_writes(StateScope::Object, self.key(), to_writes(changes));
        let is_noop = |write: &&Write| write.value.is_none() && self.handle.view.get(&write.key) == Ok(None);
        let count = writes.len() - writes.iter().filter(is_noop).count();
        self.write_edit(Ok(writes), None, count).await
    }

    /// Replaces an object's state with the rows of an [extract](shardloom_objects::extract), in one batch.
    pub(super) async fn replace(&self, rows: &RowChanges) -> CallCompletion {
        let key = self.key();
        let too_many = "the object has too many rows to replace in one request: upgrade all nodes and the \
            CLI, which then restores it in parts";
        let (shared, object_rows): (Vec<Write>, Vec<Write>) =
            to_writes(rows).into_iter().partition(|row| is_shared_row(&row.key));
        let shared: BTreeMap<Bytes, Bytes> =
            shared.into_iter().filter_map(|row| Some((row.key, row.value?))).collect();
        let writes = replace_state(&*self.handle.view, key, object_rows).map_err(ShardWriteError::from);
        let writes =
            writes.and_then(|writes| writes.ok_or_else(|| ShardWriteError::TooLarge(too_many.into())));
        let (now, mut growth) = (self.cluster_time_ms_or_zero(), 0);
        let change: SharedRowsChange<'_> = Box::new(|view, shared_rows| {
            let shared_update = replace_shared(view, key, &shared, now)?;
            let shared_update = shared_update.ok_or_else(|| ShardWriteError::TooLarge(too_many.into()))?;
            growth =
                self.handle.view.quota_exempt_growth(&idempotency_record_writes(&shared_update.writes))?;
            Ok(shared_rows.track_change(view, shared_update)?)
        });
        let change = (!shared.is_empty()).then_some(change);
        let completion = self.write_edit(writes, change, rows.len()).await;
        if matches!(completion.log_effect, LogEffect::Appended) {
            self.handle.view.add_quota_exempt_bytes(growth);
        }
        completion
    }

    async fn write_edit(
        &self,
        writes: Result<Vec<Write>, ShardWriteError>,
        shared_change: Option<SharedRowsChange<'_>>,
        count: usize,
    ) -> CallCompletion {
        if let Some(rejection) = self.reject_shard_scope() {
            return rejection;
        }
        let reply = GuestReply { body: count.to_string().into(), ..empty_reply() };
        let write_result = match writes {
            Ok(writes) => {
                let feed = Some(FeedChange::Remove);
                self.write(
                    CallChanges { writes, feed, shared: shared_change, ..CallChanges::default() },
                    &reply,
                )
                .await
            }
            Err(error) => Err(error),
        };
        let write_result = self.check_not_deleted(write_result);
        self.complete_without_guest(write_result, reply)
    }

    /// Returns a rejection if the workload uses shard scope, and so has no objects.
    pub(super) fn reject_shard_scope(&self) -> Option<CallCompletion> {
        (self.workload.spec.state_scope == StateScope::Shard).then(|| {
            let message = format!("{} uses shard scope, so it has no objects", self.workload.name);
            self.fail(Problem::new(Code::Refused, message))
        })
    }
}

fn to_writes(changes: &RowChanges) -> Vec<Write> {
    let to_write = |(key, value): &(Bytes, Option<Bytes>)| Write { key: key.clone(), value: value.clone() };
    changes.iter().map(to_write).collect()
}
