//! Calls whose bodies are not held whole. The shard is theirs until the head of the response; from then on the guest goes on by itself,
//! without any state, and the shard's next call gets another instance.

use std::sync::Arc;
use std::time::Instant;

use shardloom_host::{Broken, CallEnd, CallError, Request, StateView, Streams};
use shardloom_objects::object::placed;
use shardloom_protocol::call::GuestRequest;
use shardloom_sharding::ids::ShardId;
use shardloom_threads::follow;
use tokio::sync::oneshot;

use super::{
    Changes, Counts, Ended, Job, Opened, ShardTask, Warm, Wrote, holds_shard_max, outcome, to_host, write,
};
use crate::server::allow::AllowedRun;
use crate::server::calls::version_counts::HTTP_ERRORS_FROM;
use crate::server::guest_lines::GuestLines;

/// A guest that passes bodies on.
struct Streaming {
    warm: Warm,
    lines: Arc<GuestLines>,
    workload: String,
    shard: ShardId,
    /// Where the call is counted.
    counts: Option<Arc<Counts>>,
}

impl ShardTask {
    /// Runs one call up to the head of its response. Its caller is whom the guest ends with.
    pub(super) async fn stream(
        &mut self,
        (job, request, workload): (&Job, &GuestRequest, &AllowedRun),
        warm: Warm,
        streams: Streams,
        (opened, view): (&Opened, Arc<dyn StateView>),
    ) -> Ended {
        let (epoch, version) = (warm.epoch, warm.edition.version);
        let started = Instant::now();
        let until = job.deadline.min(started + holds_shard_max(workload));
        let guest = Streaming {
            warm,
            lines: Arc::clone(self.context.guests.lines()),
            workload: workload.name.clone(),
            shard: self.shard,
            counts: self.counts.clone(),
        };
        let (head, at_head) = oneshot::channel();
        self.context.streams.spawn(follow(guest.run(to_host(request), streams, until, view, head)));
        let CallEnd { result, writes } = at_head.await.unwrap_or_else(|_| CallEnd {
            result: Err(CallError::Host("the node is ending".into())),
            writes: Vec::new(),
        });
        self.load.ran(started.elapsed());
        let answer = outcome::of_web(self.told(workload, result));
        let written = match &answer {
            Ok(Ok(head)) if !writes.is_empty() && !request.is_preflight() => {
                let writes = placed(workload.spec.state_scope, &request.key, writes);
                let changes = Changes { writes, ..Changes::default() };
                write(&self.context, job, opened, changes, (version, head)).await
            }
            _ => Ok(Wrote::Nothing),
        };
        let written = self.unless_deleted(job, written);
        self.ended(workload, written, answer, (epoch, version), opened.state.last())
    }
}

impl Streaming {
    async fn run(
        mut self,
        request: Request,
        streams: Streams,
        until: Instant,
        view: Arc<dyn StateView>,
        head: oneshot::Sender<CallEnd>,
    ) {
        let (told, heard) = oneshot::channel::<CallEnd>();
        let mut begun = false;
        let pass_on = async {
            if let Ok(end) = heard.await {
                begun = end.result.as_ref().is_ok_and(|head| head.status < HTTP_ERRORS_FROM);
                let _ = head.send(end);
            }
        };
        let stream = Box::pin(self.warm.instance.stream(request, streams, until, view, told));
        let (ended, ()) = tokio::join!(stream, pass_on);
        let Streaming { warm, lines, workload, shard, counts } = self;
        if let (true, Some(counts)) = (begun, counts)
            && matches!(ended, Err(Broken::Call(_) | Broken::GuestIdle(_)))
        {
            counts.broken_off();
        }
        drop(warm);
        match ended {
            // Before the head its caller hears of it.
            Err(Broken::Call(error)) if begun => drop(lines.stopped(&workload, shard, &error)),
            Err(broken) => tracing::debug!(workload, %shard, %broken, "a streamed response has broken off"),
            Ok(()) => {}
        }
    }
}
