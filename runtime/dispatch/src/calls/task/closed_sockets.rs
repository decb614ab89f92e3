//! Enqueues the messages that notify an object of its closed [sockets](shardloom_objects::sockets).

use shardloom_objects::{feed, sockets};
use shardloom_protocol::live::{ClosedSockets, FeedEntry};

use super::call::AuthorizedCall;
use super::reply::CallCompletion;
use super::reply::empty_reply;
use super::write::{CallChanges, SharedRowsChange};

impl AuthorizedCall<'_> {
    /// Deletes the rows of closed sockets, and enqueues a message for each (rule 43).
    pub(super) async fn handle_closed_sockets(&self, closed_sockets: &ClosedSockets) -> CallCompletion {
        let (key, now) = (self.key(), self.cluster_time_ms_or_zero());
        let headers = &self.input.request.headers;
        let shared_change: SharedRowsChange<'_> = Box::new(move |view, shared_change| {
            Ok(match closed_sockets {
                ClosedSockets::Noticed(socket) => shared_change
                    .track_change(view, sockets::notify_closed(view, key, &[*socket], headers, now)?)?,
                ClosedSockets::Found(found) => {
                    let mut writes = shared_change
                        .track_change(view, sockets::notify_closed(view, key, found, &[], now)?)?;
                    writes.push(sockets::reschedule_poll(view, key, found, now)?);
                    writes
                }
            })
        });
        let mut changes =
            CallChanges { shared: Some(shared_change), is_stored: true, ..CallChanges::default() };
        if let ClosedSockets::Found(found) = closed_sockets
            && !found.is_empty()
        {
            // A node that did not reply may still have these sockets open.
            changes
                .writes
                .push(feed::stage_entries(&found.iter().copied().map(FeedEntry::Closed).collect::<Vec<_>>()));
        }
        let write_result = self.write(changes, &empty_reply()).await;
        let write_result = self.check_not_deleted(write_result);
        self.complete(write_result, Ok(Ok(empty_reply())))
    }
}
