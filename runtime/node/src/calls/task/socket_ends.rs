//! The turn in which an object gets the messages that tell of the ends of its
//! [sockets](shardloom_objects::sockets).

use shardloom_objects::{feed, sockets};
use shardloom_protocol::live::{Entry, SocketEnds};

use super::changes::{Changes, SharedChange};
use super::large_values::write;
use super::timer::done;
use super::{Ended, Job, Opened, ShardTask};
use crate::access::AllowedRun;

impl ShardTask {
    /// Removes the rows of sockets, and has a message wait for each (rule 43).
    pub(super) async fn end_sockets(
        &mut self,
        (job, workload, opened): (&Job, &AllowedRun, &Opened),
        ends: &SocketEnds,
    ) -> Ended {
        let (key, now) = (job.key(), self.context.time.now().unwrap_or(0));
        let shared: SharedChange<'_> = Box::new(move |view, shared| {
            Ok(match ends {
                SocketEnds::Noticed(socket) => {
                    shared.count(view, sockets::ended(view, key, &[*socket], now)?)?
                }
                SocketEnds::Found(found) => {
                    let mut writes = shared.count(view, sockets::ended(view, key, found, now)?)?;
                    writes.push(sockets::looked(view, key, found, now)?);
                    writes
                }
            })
        });
        let mut changes = Changes { shared: Some(shared), is_stored: true, ..Changes::default() };
        if let SocketEnds::Found(found) = ends
            && !found.is_empty()
        {
            // A node that has not answered may have them open still.
            changes.writes.push(feed::staged(&found.iter().copied().map(Entry::Closed).collect::<Vec<_>>()));
        }
        let at = (job.permit.epoch(), workload.version);
        let written = write(&self.context, job, opened, changes, (at.1, &done())).await;
        let written = self.unless_deleted(job, written);
        self.ended(workload, written, Ok(Ok(done())), at, opened.state.last())
    }
}
