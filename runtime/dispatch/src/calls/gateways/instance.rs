//! An instance of a gateway. Its outgoing requests belong to the request that it currently serves.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use shardloom_host::{
    HandlerInstance, InstanceContext, Limits, OutgoingBody, OutgoingError, OutgoingHttp, OutgoingResponse,
    OutgoingTimeouts, PreparedHandler,
};
use tokio::sync::OwnedSemaphorePermit;

use crate::calls::outcome::instantiate_problem;
use crate::calls::task::warm_instance::InstanceGaugeGuard;
use crate::problem::Problem;
use crate::telemetry::metrics::Metrics;

pub struct GatewayInstance {
    pub handler: HandlerInstance,
    /// The sender for the hosts of the `http:` grants.
    pub granted_hosts: Option<Arc<dyn OutgoingHttp>>,
    sender: Arc<SenderSlot>,
    _permit: OwnedSemaphorePermit,
    _gauge_guard: InstanceGaugeGuard,
}

#[derive(Default)]
struct SenderSlot(Mutex<Option<Weak<dyn OutgoingHttp>>>);

impl GatewayInstance {
    pub(super) async fn new(
        handler: &PreparedHandler,
        limits: &Limits,
        mut context: InstanceContext,
        permit: OwnedSemaphorePermit,
        metrics: &Metrics,
    ) -> Result<GatewayInstance, Problem> {
        let sender = Arc::<SenderSlot>::default();
        let granted_hosts = context.outgoing.replace(sender.clone());
        let handler = HandlerInstance::instantiate(handler, limits, context).await;
        let handler = handler.map_err(|error| instantiate_problem(&error))?;
        metrics.instances_created.inc();
        let _gauge_guard = InstanceGaugeGuard::new(&metrics.instances);
        Ok(GatewayInstance { handler, granted_hosts, sender, _permit: permit, _gauge_guard })
    }

    /// Passes the guest's outgoing requests to `sender`. They are denied once it is dropped.
    pub fn send_through(&self, sender: Weak<impl OutgoingHttp + 'static>) {
        *self.sender.0.lock() = Some(sender);
    }
}

impl OutgoingHttp for SenderSlot {
    fn send(
        &self,
        request: http::Request<OutgoingBody>,
        timeouts: OutgoingTimeouts,
    ) -> BoxFuture<'static, Result<OutgoingResponse, OutgoingError>> {
        let sender = self.0.lock().as_ref().and_then(Weak::upgrade);
        match sender {
            Some(sender) => sender.send(request, timeouts),
            None => Box::pin(async move { Err(OutgoingError::NotGranted(request.uri().to_string())) }),
        }
    }
}
