//! Parks a timer or message that waits for another service. It then counts against the guests' memory and
//! the outgoing requests, and no longer against `busy_objects_max`. Nor does an event that has called another
//! object, because that object may need the permit.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use shardloom_host::has_spare_guest_memory;
use shardloom_objects::timer_scheduler::WorkloadShard;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::sleep;

use super::call::CallContext;
use super::request_gate::RequestGate;

/// The interval between attempts to park a call. A shorter wait is not worth another instance.
const PARK_INTERVAL: Duration = Duration::from_millis(250);

impl CallContext<'_> {
    /// Parks the call once it has called an object, or has sent a request and there is capacity, until the
    /// future is dropped.
    pub(super) async fn park(
        &self,
        requests: Option<&RequestGate>,
        has_called: Option<&Notify>,
        busy_permit: &mut Option<OwnedSemaphorePermit>,
    ) -> Infallible {
        let requests = requests.filter(|_| self.is_stored() && busy_permit.is_some());
        let location =
            || WorkloadShard { shard: self.handle.shard, workload: self.workload.name.as_str().into() };
        let after_request = async {
            let Some(requests) = requests else { return pending().await };
            loop {
                sleep(PARK_INTERVAL).await;
                if requests.has_sent()
                    && has_spare_guest_memory()
                    && let Some(parked) = self.services.follow_up.timer_queue.park(location())
                {
                    return parked;
                }
            }
        };
        let _parked = match has_called {
            Some(has_called) => tokio::select! {
                biased;
                () = has_called.notified() => None,
                parked = after_request => Some(parked),
            },
            None => Some(after_request.await),
        };
        *busy_permit = None;
        pending().await
    }
}
