//! The messages that a call sends: where they go, and their names.

use shardloom_host::Write;
use shardloom_objects::messages::{Channel, Sent, Staged, decode};
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::AllRules;

use super::{Opened, TaskContext};
use crate::server::calls::placing::shard_of;
use crate::server::state::NotWritten;

/// The shards that the messages among a call's writes go to, in the order of the writes.
pub(super) async fn receivers(context: &TaskContext, writes: &[Write]) -> Result<Vec<ShardId>, NotWritten> {
    let mut shards = Vec::new();
    for (staged, row) in writes.iter().filter_map(|write| Some((staged(write)?, write.value.as_ref()?))) {
        let view = context.fabric.view();
        // The next try is told by `send` itself.
        let gone = || NotWritten::Busy(format!("{} was undeployed meanwhile", staged.workload));
        let workload = view.workloads.get(staged.workload).ok_or_else(gone)?;
        let sent: Sent = decode(row)?;
        let shard = shard_of(&context.guests, &view, workload, &sent.to).await;
        shards.push(shard.map_err(|error| NotWritten::NoReceiver(format!("{}: {error}", staged.workload)))?);
    }
    Ok(shards)
}

/// The same writes, each message under its name (rule 33). Nobody else may name one meanwhile.
pub(super) fn named(
    context: &TaskContext,
    opened: &Opened,
    writes: Vec<Write>,
    receivers: Vec<ShardId>,
) -> Vec<Write> {
    let (last, origin) = (opened.state.last(), context.fabric.view().origin());
    let mut receivers = receivers.into_iter();
    let name = |write: Write| {
        let Some(staged) = staged(&write) else { return write };
        let Some(shard) = receivers.next() else { return write };
        let name = MessageName::new(AllRules, opened.epoch, last, staged.number);
        let key = Channel { workload: staged.workload, shard, origin }.row(name);
        Write { key, value: write.value }
    };
    writes.into_iter().map(name).collect()
}

fn staged(write: &Write) -> Option<Staged<'_>> {
    Staged::of_row(&write.key).filter(|_| write.value.is_some())
}
