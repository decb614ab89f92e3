//! The outgoing HTTP requests that a gateway sends while it serves one request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures::future::{BoxFuture, FutureExt, ready};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use shardloom_host::{OutgoingBody, OutgoingError, OutgoingHttp, OutgoingResponse, OutgoingTimeouts, fields};
use shardloom_protocol::grant::strip_host;
use shardloom_threads::run_on_call_threads;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::inner::{self, SUBJECT};
use crate::calls::gateways::GatewayInstance;
use crate::ingress::calls::headers::{self, TIMEOUT_MS};
use crate::ingress::calls::live::upgrade;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::view::Workload;

/// The hostname under which a gateway reaches objects.
const INTERNAL_HOST: &str = "shardloom.internal";
/// An inner call ends this long before the outer deadline, so that the handler can still report its timeout.
/// It is at most a tenth of the remaining time.
const REPLY_MARGIN: Duration = Duration::from_millis(100);

type SendFuture = BoxFuture<'static, Result<OutgoingResponse, OutgoingError>>;

pub(super) struct Egress {
    server: Arc<NodeServer>,
    gateway: Arc<Workload>,
    granted_hosts: Option<Arc<dyn OutgoingHttp>>,
    /// The call threads. The guest may have moved to low-priority ones.
    threads: Handle,
    trace_headers: HeaderMap,
    /// `None` once a streamed response has started.
    deadline: Mutex<Option<Instant>>,
    has_sent: AtomicBool,
}

impl Egress {
    /// Takes the instance's outgoing requests until the result is dropped.
    pub(super) fn attach(
        server: &Arc<NodeServer>,
        gateway: &Arc<Workload>,
        instance: &GatewayInstance,
        request_headers: &[(String, String)],
        deadline: Instant,
    ) -> Arc<Egress> {
        let trace = request_headers.iter().filter(|(name, _)| name == "traceparent" || name == "tracestate");
        let egress = Arc::new(Egress {
            server: Arc::clone(server),
            gateway: Arc::clone(gateway),
            granted_hosts: instance.granted_hosts.clone(),
            threads: Handle::current(),
            trace_headers: fields::to_http(&Vec::from_iter(trace.cloned())),
            deadline: Mutex::new(Some(deadline)),
            has_sent: AtomicBool::new(false),
        });
        instance.send_through(Arc::downgrade(&egress));
        egress
    }

    /// Returns whether the handler has sent any request, and so may have had an effect.
    pub(super) fn has_sent(&self) -> bool {
        self.has_sent.load(Ordering::SeqCst)
    }

    /// Gives later inner calls their own timeouts.
    pub(super) fn lift_deadline(&self) {
        *self.deadline.lock() = None;
    }

    fn start_inner(&self, mut request: Request) -> Result<AbortOnDropHandle<Response>, Problem> {
        let headers = request.headers_mut();
        let caller =
            inner::caller(&self.gateway, headers.get_all(SUBJECT).iter().map(|value| value.as_bytes()))?;
        if upgrade::is_requested(headers) {
            let message = "a gateway cannot open a WebSocket: answer the handshake with shardloom-forward";
            return Err(Problem::new(Code::BadRequest, message));
        }
        if let Some(deadline) = *self.deadline.lock() {
            let remaining = deadline - Instant::now();
            let remaining_ms = ((remaining - REPLY_MARGIN.min(remaining / 10)).as_millis() as u64).max(1);
            let requested_ms = headers.get(TIMEOUT_MS).and_then(|value| value.to_str().ok()?.parse().ok());
            headers.insert(TIMEOUT_MS, remaining_ms.min(requested_ms.unwrap_or(u64::MAX)).into());
        }
        if !headers.contains_key("traceparent") {
            headers.extend(self.trace_headers.clone());
        }
        if request.method().is_safe() {
            // The length of a guest's body is unknown even if it is empty, and a query must have none.
            *request.body_mut() = Body::empty();
        }
        // The object may run in the task of its call, which must not be the task that runs this guest.
        let call = inner::dispatch(Arc::clone(&self.server), caller, request);
        Ok(AbortOnDropHandle::new(self.threads.spawn(run_on_call_threads(call))))
    }

    fn send_inner(&self, request: Request) -> SendFuture {
        let call = self.start_inner(request);
        Box::pin(async move {
            let response = match call {
                Ok(call) => call.await.map_err(|error| OutgoingError::Protocol(error.to_string()))?,
                Err(problem) => problem.into_response(),
            };
            let to_guest =
                |body: Body| body.map_err(|error| OutgoingError::Protocol(error.to_string())).boxed_unsync();
            Ok((response.map(to_guest), ready(()).boxed()))
        })
    }

    fn send_outside(&self, mut request: Request<OutgoingBody>, timeouts: OutgoingTimeouts) -> SendFuture {
        let Some(hosts) = &self.granted_hosts else {
            return ready(Err(OutgoingError::NotGranted(request.uri().to_string()))).boxed();
        };
        // The host could redirect this request to an object.
        if request.headers().contains_key(SUBJECT) {
            return ready(Err(OutgoingError::Body(format!("{SUBJECT} is only for {INTERNAL_HOST}")))).boxed();
        }
        request.headers_mut().remove(header::UPGRADE);
        let exchange = hosts.send(request, timeouts);
        Box::pin(async move {
            let (mut response, driver) = exchange.await?;
            // The handler may relay this response, which must not become a forward.
            headers::remove_own(response.headers_mut());
            Ok((response, driver))
        })
    }
}

impl OutgoingHttp for Egress {
    fn send(&self, request: Request<OutgoingBody>, timeouts: OutgoingTimeouts) -> SendFuture {
        self.has_sent.store(true, Ordering::SeqCst);
        match request.uri().host().is_some_and(|host| strip_host(host).eq_ignore_ascii_case(INTERNAL_HOST)) {
            true => self.send_inner(request.map(Body::new)),
            false => self.send_outside(request, timeouts),
        }
    }
}
