//! Values that expire: they are removed before a call can see them, in a batch of its own. So the log decides once that a
//! value is gone, and no owner with a slower clock shows it again (rule 37).

use std::sync::Arc;

use bytes::Bytes;
use shardloom_host::{StateView, Write};
use shardloom_objects::expiry::{expired_until, of_row};
use shardloom_objects::object::prefix;
use shardloom_objects::rows::after;
use shardloom_protocol::workload::StateScope;

use super::dividing::write;
use super::timer::done;
use super::writing::Changes;
use super::{Job, Opened, ShardTask};
use crate::server::state::NotWritten;
use crate::server::view::Workload;

/// Values that are removed at once, and bytes of their keys. A batch has each key up to four times.
const REMOVED_MAX: (usize, usize) = (500, 128 << 10);

impl ShardTask {
    /// Removes what has expired of what a call for this key can see.
    pub(super) async fn expire(
        &mut self,
        (job, workload, opened): (&Job, &Arc<Workload>, &Opened),
        key: &str,
    ) -> Result<(), NotWritten> {
        if !opened.may_expire()? {
            return Ok(());
        }
        let object = if workload.spec.state_scope == StateScope::Object { key } else { "" };
        // Nothing expires before this node has heard what time it is.
        let Some(now) = self.context.time.now() else { return Ok(()) };
        let mut left = expired_until(object, now);
        while !opened.view.scan(&left.start, Some(&left.end), 1, 0)?.is_empty() {
            // Others may read the object beside this call: one of them removes it.
            let _leave = opened.shared_rows().await;
            let expired = opened.view.scan(&left.start, Some(&left.end), REMOVED_MAX.0, REMOVED_MAX.1)?;
            let Some((last, _)) = expired.last() else { break };
            // A scan has to pass over what is removed, until that is flushed.
            left.start = after(last);
            let before =
                if workload.spec.state_scope == StateScope::Object { prefix(object) } else { Bytes::new() };
            let gone = expired.iter().filter_map(|(row, _)| Some(of_row(object, row)?.1));
            let writes = gone.map(|key| Write { key: [&before[..], &key].concat().into(), value: None });
            let changes = Changes { writes: writes.collect(), is_apart: true, ..Changes::default() };
            write(&self.context, job, opened, changes, (workload.version, &done())).await?;
        }
        Ok(())
    }
}
