//! Enqueues the messages that notify an object of its closed [sockets](shardloom_objects::sockets).

use shardloom_objects::{feed, sockets};
use shardloom_protocol::live::{ClosedSockets, FeedEntry};

use super::changes::{CallChanges, SharedChange};
use super::large_values::write;
use super::timer::empty_reply;
use super::{CallCompletion, QueuedCall, ShardTask, StateHandle};
use crate::access::AuthorizedRun;

impl ShardTask {
    /// Deletes the rows of closed sockets, and enqueues a message for each (rule 43).
    pub(super) async fn handle_closed_sockets(
        &mut self,
        (call, workload, handle): (&QueuedCall, &AuthorizedRun, &StateHandle),
        ends: &ClosedSockets,
    ) -> CallCompletion {
        let (key, now) = (call.key(), self.context.time.now().unwrap_or(0));
        let shared: SharedChange<'_> = Box::new(move |view, shared| {
            Ok(match ends {
                ClosedSockets::Noticed(socket) => {
                    shared.track_change(view, sockets::notify_closed(view, key, &[*socket], now)?)?
                }
                ClosedSockets::Found(found) => {
                    let mut writes =
                        shared.track_change(view, sockets::notify_closed(view, key, found, now)?)?;
                    writes.push(sockets::reschedule_poll(view, key, found, now)?);
                    writes
                }
            })
        });
        let mut changes = CallChanges { shared: Some(shared), is_stored: true, ..CallChanges::default() };
        if let ClosedSockets::Found(found) = ends
            && !found.is_empty()
        {
            // A node that did not reply may still have these sockets open.
            changes
                .writes
                .push(feed::stage_entries(&found.iter().copied().map(FeedEntry::Closed).collect::<Vec<_>>()));
        }
        let at = (call.permit.epoch(), workload.version);
        let written = write(&self.context, call, handle, changes, (at.1, &empty_reply())).await;
        let written = self.check_not_deleted(call, written);
        self.complete(workload, written, Ok(Ok(empty_reply())), at, handle.state.last())
    }
}
