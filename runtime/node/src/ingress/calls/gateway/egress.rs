//! The HTTP requests and the calls that a gateway sends while it serves one request.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use futures::channel::mpsc;
use futures::future::{BoxFuture, FutureExt, ready};
use futures::stream::{FusedStream, FuturesUnordered};
use http_body_util::BodyExt;
use shardloom::calls::gateways::files::FileRequest;
use shardloom::calls::gateways::{Gateway, GatewayInstance, ObjectShare};
use shardloom::calls::overload::Scope;
use shardloom::problem::{Code, Problem};
use shardloom::telemetry::traces::requests::{self, RequestTracer};
use shardloom::view::Workload;
use shardloom_host::{
    ObjectCall, ObjectCallFailure, ObjectInvoker, OutgoingBody, OutgoingError, OutgoingHttp,
    OutgoingResponse, OutgoingTimeouts, RequestSlot, fields,
};
use shardloom_objects::trace::{TRACEPARENT, TraceParent};
use shardloom_protocol::gateway::GatewayCaller;
use shardloom_protocol::grant::strip_host;
use tokio::sync::oneshot;

use super::deadline::Deadline;
use super::inner::{self, SUBJECT, Subject};
use super::invoke;
use super::keys::{self, KEYS_PREFIX};
use crate::ingress::calls::headers::{self, TIMEOUT_MS};
use crate::ingress::calls::live::upgrade;
use crate::ingress::calls::{CallTarget, WrittenBy};
use crate::ingress::paths::CALL_PREFIX;
use crate::server::NodeServer;

/// The hostname under which a gateway reaches objects.
const INTERNAL_HOST: &str = "shardloom.internal";
/// The path under which a gateway reads its own files.
const FILES_PREFIX: &str = "/v1/files";
/// The header with the hostname that the URLs in `_headers` are matched against.
const FILES_HOST: &str = "shardloom-host";
/// An inner call ends this long before the outer deadline, so that the handler can still report its timeout.
/// It is at most a tenth of the remaining time.
const REPLY_MARGIN: Duration = Duration::from_millis(100);

type SendFuture = BoxFuture<'static, Result<OutgoingResponse, OutgoingError>>;

pub(super) struct Egress {
    pub(super) server: Arc<NodeServer>,
    pub(super) gateway: Arc<Workload>,
    state: Arc<Gateway>,
    pub(super) deadline: Arc<Deadline>,
    granted_hosts: Option<Arc<dyn OutgoingHttp>>,
    trace_headers: HeaderMap,
    /// The guest's limits on requests and handles bound this queue.
    inner_calls: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
    has_sent: AtomicBool,
}

/// The inner calls of one request. An object may run in the task of its call, so the calls must be polled
/// beside the guest and not by it: wasmtime cannot nest guests, and their CPU time counts separately.
pub(super) struct InnerCalls {
    queue: mpsc::UnboundedReceiver<BoxFuture<'static, ()>>,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl InnerCalls {
    /// Runs the calls until one has ended. Returns `None` once the queue is [closed](Egress::close) and no
    /// call is left. Cancel safe.
    pub(super) fn next(&mut self) -> impl Future<Output = Option<()>> {
        poll_fn(|context| {
            while let Poll::Ready(Some(call)) = self.queue.poll_next_unpin(context) {
                self.running.push(call);
            }
            match self.running.poll_next_unpin(context) {
                Poll::Ready(None) if !self.queue.is_terminated() => Poll::Pending,
                poll => poll,
            }
        })
    }

    /// Runs the calls until the queue is closed and all of them have ended. Cancel safe.
    pub(super) async fn run(&mut self) {
        while self.next().await.is_some() {}
    }
}

impl Egress {
    /// Takes the instance's outgoing requests until the result is dropped.
    pub(super) fn attach(
        server: &Arc<NodeServer>,
        gateway: &Arc<Workload>,
        state: &Arc<Gateway>,
        instance: &GatewayInstance,
        request_headers: &[(String, String)],
        deadline: &Arc<Deadline>,
    ) -> (Arc<Egress>, InnerCalls) {
        let trace = request_headers.iter().filter(|(name, _)| name == "traceparent" || name == "tracestate");
        let (inner_calls, queue) = mpsc::unbounded();
        let egress = Arc::new(Egress {
            server: Arc::clone(server),
            gateway: Arc::clone(gateway),
            state: Arc::clone(state),
            deadline: Arc::clone(deadline),
            granted_hosts: instance.granted_hosts.clone(),
            trace_headers: fields::to_http(&Vec::from_iter(trace.cloned())),
            inner_calls,
            has_sent: AtomicBool::new(false),
        });
        instance.send_through(Arc::downgrade(&egress));
        (egress, InnerCalls { queue, running: FuturesUnordered::new() })
    }

    /// Returns whether the handler has sent any request, and so may have had an effect.
    pub(super) fn has_sent(&self) -> bool {
        self.has_sent.load(Ordering::SeqCst)
    }

    /// Rejects all further inner calls.
    pub(super) fn close(&self) {
        self.inner_calls.close_channel();
    }

    /// Returns the identity of an inner call, and adds the request's deadline and trace to its headers.
    /// `argument` is the subject of a call through the `objects` import.
    fn admit(&self, argument: Option<&str>, headers: &mut HeaderMap) -> Result<Arc<GatewayCaller>, Problem> {
        let in_headers = headers.get_all(SUBJECT).iter().map(|value| Subject::Header(value.as_bytes()));
        let caller = inner::caller(&self.gateway, in_headers.chain(argument.map(Subject::Argument)))?;
        if upgrade::is_requested(headers) {
            let message = "a gateway cannot open a WebSocket: answer the handshake with shardloom-forward";
            return Err(Problem::new(Code::BadRequest, message));
        }
        if let Some(remaining) = self.deadline.remaining() {
            let remaining_ms = ((remaining - REPLY_MARGIN.min(remaining / 10)).as_millis() as u64).max(1);
            let requested_ms = headers.get(TIMEOUT_MS).and_then(|value| value.to_str().ok()?.parse().ok());
            headers.insert(TIMEOUT_MS, remaining_ms.min(requested_ms.unwrap_or(u64::MAX)).into());
        }
        if !self.trace_headers.is_empty() && !headers.contains_key("traceparent") {
            headers.extend(self.trace_headers.clone());
        }
        Ok(caller)
    }

    /// Counts a call against its object's share of the gateway. Also returns the overload to report to the
    /// object's owner.
    fn claim_share(
        &self,
        workload: &str,
        key: &str,
    ) -> Result<(Option<ObjectShare>, Option<Scope>), Problem> {
        let request = std::ptr::from_ref(self).addr();
        let share = self.server.gateways.admit_call(&self.state, request, (workload, key))?;
        let overload = share.as_ref().and_then(|share| match share.is_overloaded {
            true => Some(Scope::Object),
            false => self.state.is_overloaded().then_some(Scope::Workload),
        });
        Ok((share, overload))
    }

    /// Converts the refusal of a call that has not started.
    fn refuse(&self, problem: Problem) -> Response {
        self.server.metrics.count_refusal(&problem);
        problem.into_response()
    }

    /// Queues an inner call, which holds `reservation` until it starts. Dropping the result cancels the call.
    fn start<T: Send + 'static, R: Send + 'static>(
        &self,
        call: BoxFuture<'static, T>,
        reservation: R,
    ) -> impl Future<Output = Result<T, Problem>> + use<T, R> {
        let (mut sender, receiver) = oneshot::channel();
        let call = async move {
            drop(reservation);
            tokio::select! {
                biased;
                () = sender.closed() => {}
                output = call => drop(sender.send(output)),
            }
        };
        // If the queue is closed, this drops the sender.
        let _ = self.inner_calls.unbounded_send(Box::pin(call));
        receiver.map(|output| {
            output.map_err(|_| Problem::new(Code::OwnerLost, "the request that made this call has ended"))
        })
    }

    fn send_inner(&self, mut request: Request) -> SendFuture {
        request.extensions_mut().insert(WrittenBy(Arc::clone(&self.gateway)));
        let call = self.admit(None, request.headers_mut()).and_then(|caller| {
            if request.method().is_safe() {
                // The length of a guest's body is unknown even if it is empty, and a query must have none.
                *request.body_mut() = Body::empty();
            }
            let target = CallTarget::parse_with_params(&request, CALL_PREFIX, &self.server.limits).ok();
            let claim = target.map(|target| self.claim_share(&target.workload, &target.key));
            let (share, overload) = claim.transpose()?.unwrap_or_default();
            if let Some(scope) = overload {
                request.extensions_mut().insert(scope);
            }
            let server = Arc::clone(&self.server);
            let call = match request.uri().path().starts_with(KEYS_PREFIX) {
                true => keys::list(server, caller, request.into_parts().0).boxed(),
                false => inner::dispatch(server, caller, request),
            };
            Ok((self.start(call, ()), share))
        });
        let call = call.map_err(|problem| self.refuse(problem));
        Box::pin(async move {
            let response = match call {
                Ok((call, _share)) => call.await.unwrap_or_else(Problem::into_response),
                Err(response) => response,
            };
            Ok(to_guest(response))
        })
    }

    /// Answers a request for one of the gateway's files. Like an inner call, it needs a subject, so that a
    /// fetch of a visitor's URL cannot read a file that the handler guards.
    fn send_to_files(&self, mut head: Parts) -> SendFuture {
        let admission = self.admit(None, &mut head.headers);
        let (server, state) = (Arc::clone(&self.server), Arc::clone(&self.state));
        let response = async move {
            admission?;
            let Some(files) = server.gateways.files(&state).await? else {
                return Ok(StatusCode::NOT_FOUND.into_response());
            };
            let target = head.uri.path_and_query().and_then(|path| path.as_str().strip_prefix(FILES_PREFIX));
            let host = head.headers.get(FILES_HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
            let mut response =
                files.fetch(&FileRequest::new(&head.method, host, target.unwrap_or("/"), &head.headers));
            // The handler may relay this response, which must not become a forward.
            headers::remove_own(response.headers_mut());
            if let Some(length) = response.body().size_hint().exact().filter(|&length| length > 0) {
                response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
            }
            Ok(if head.method == Method::HEAD { response.map(|_| Body::empty()) } else { response })
        };
        Box::pin(response.map(|response| Ok(to_guest(response.unwrap_or_else(Problem::into_response)))))
    }

    /// The inner error is the response to a call that was started.
    async fn call_object(
        &self,
        call: ObjectCall,
        slot: RequestSlot,
    ) -> Result<Result<Vec<u8>, Response>, Problem> {
        // Unlike the body of a request, these bytes have left the guest's memory before the call may start.
        let bytes = invoke::head_bytes(&call) + call.body.len();
        let reservation = self.state.in_flight.reserve_bytes(bytes as u64)?;
        let _permit =
            slot.acquire().await.map_err(|error| Problem::new(Code::Overloaded, error.to_string()))?;
        self.has_sent.store(true, Ordering::SeqCst);
        let mut headers = invoke::parse(&call, &self.server.limits)?;
        let caller = self.admit(Some(&call.subject), &mut headers)?;
        let (_share, overload) = self.claim_share(&call.workload, &call.key)?;
        let call = invoke::execute(Arc::clone(&self.server), caller, call, headers, overload);
        self.start(Box::pin(call), reservation).await
    }

    fn request_tracer(&self) -> Option<RequestTracer> {
        let parent = TraceParent::parse(self.trace_headers.get(TRACEPARENT)?.to_str().ok()?)?;
        self.server.router.records.traces.request_tracer(parent)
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
        let exchange = requests::send(self.request_tracer(), &**hosts, request, timeouts);
        Box::pin(async move {
            let (mut response, driver) = exchange.await?;
            // The handler may relay this response, which must not become a forward.
            headers::remove_own(response.headers_mut());
            Ok((response, driver))
        })
    }
}

fn to_guest(response: Response) -> OutgoingResponse {
    let convert =
        |body: Body| body.map_err(|error| OutgoingError::Protocol(error.to_string())).boxed_unsync();
    (response.map(convert), ready(()).boxed())
}

impl OutgoingHttp for Egress {
    fn send(&self, request: Request<OutgoingBody>, timeouts: OutgoingTimeouts) -> SendFuture {
        let uri = request.uri();
        let is_inner = uri.host().is_some_and(|host| strip_host(host).eq_ignore_ascii_case(INTERNAL_HOST));
        if is_inner && uri.path().strip_prefix(FILES_PREFIX).is_some_and(|path| path.starts_with('/')) {
            return self.send_to_files(request.into_parts().0);
        }
        self.has_sent.store(true, Ordering::SeqCst);
        match is_inner {
            true => self.send_inner(request.map(Body::new)),
            false => self.send_outside(request, timeouts),
        }
    }
}

impl ObjectInvoker for Egress {
    fn invoke(
        self: Arc<Self>,
        call: ObjectCall,
        slot: RequestSlot,
    ) -> BoxFuture<'static, Result<Vec<u8>, ObjectCallFailure>> {
        Box::pin(async move {
            let response = match self.call_object(call, slot).await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(response)) => response,
                Err(problem) => self.refuse(problem),
            };
            Err(invoke::to_failure(response).await)
        })
    }
}
