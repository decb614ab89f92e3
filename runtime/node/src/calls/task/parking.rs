//! Parks a timer or message that waits for another service. It then counts against the guests' memory and
//! the outgoing requests, and no longer against `busy_objects_max`.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use shardloom_host::has_spare_guest_memory;
use shardloom_objects::timer_scheduler::WorkloadShard;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

use super::call::CallContext;
use super::request_gate::RequestGate;

/// The interval between attempts to park a call. A shorter wait is not worth another instance.
const PARK_INTERVAL: Duration = Duration::from_millis(250);

impl CallContext<'_> {
    /// Parks the call once it has sent a request and there is capacity, until the future is dropped.
    pub(super) async fn park(
        &self,
        requests: Option<&RequestGate>,
        busy_permit: &mut Option<OwnedSemaphorePermit>,
    ) -> Infallible {
        let Some(requests) = requests.filter(|_| self.is_stored() && busy_permit.is_some()) else {
            return pending().await;
        };
        let location =
            || WorkloadShard { shard: self.handle.shard, workload: self.workload.name.as_str().into() };
        loop {
            sleep(PARK_INTERVAL).await;
            if requests.has_sent()
                && has_spare_guest_memory()
                && let Some(_parked) = self.services.follow_up.timer_queue.park(location())
            {
                *busy_permit = None;
                return pending().await;
            }
        }
    }
}
