//! Plain data types for a call: the request, the reply and the errors.

use shardloom_objects::Write;
use shardloom_objects::queries::InvocationKind;
use shardloom_objects::sockets::NewSocket;

use crate::bindings::shard_handler::exports::shardloom::shard::handler as wit;
use crate::fields::escapes_to_latin1;
use crate::limits::Limits;
use crate::stop::{GuestTrap, LimitHit, StopReason, TimeoutKind, truncate};

/// The input of a call.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Request {
    /// The key that determined the shard.
    pub key: String,
    /// The operation name, or empty if the caller gave none.
    pub method: String,
    /// Headers, with lower-case names.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// HTTP trailers. Only used by HTTP components.
    pub trailers: Vec<(String, String)>,
    /// The request target, for an HTTP component. If set, `method` is the HTTP method.
    pub http: Option<HttpTarget>,
    /// Distinguishes calls from queries.
    pub purpose: InvocationKind,
    /// The socket to register, if the call is a connect hook.
    pub new_socket: Option<Box<NewSocket>>,
}

/// The target of an HTTP request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpTarget {
    /// Whether the caller connected over TLS.
    pub tls: bool,
    /// The host and optional port that the caller addressed.
    pub authority: String,
    /// The path and query string to present to the component.
    pub path_and_query: String,
}

/// The guest's reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The HTTP status. Always 200 for a shard handler.
    pub status: u16,
    /// Response headers as returned by the guest, not validated.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// HTTP trailers. Only set by HTTP components.
    pub trailers: Vec<(String, String)>,
}

/// An error returned by the guest, with the guest's own message. The instance remains usable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The request is invalid.
    #[error("invalid: {0}")]
    Invalid(String),
    /// The request refers to something that does not exist.
    #[error("not found: {0}")]
    NotFound(String),
    /// The request conflicts with the current state.
    #[error("conflict: {0}")]
    Conflict(String),
    /// Any other error.
    #[error("failed: {0}")]
    Failed(String),
}

/// The reason why a call has no reply. The instance is dead afterwards, unless the variant says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The guest returned an error. The instance remains usable.
    #[error(transparent)]
    Failure(#[from] Failure),
    /// An HTTP component finished without a complete response. The instance may remain usable.
    #[error("{0}")]
    NoResponse(String),
    /// The guest trapped.
    #[error("the guest trapped: {}", .0.reason)]
    Trap(GuestTrap),
    /// The guest exceeded one of its limits.
    #[error("the guest exceeded a limit: {0}")]
    Limit(LimitHit),
    /// The guest ran too long.
    #[error("the guest timed out: {0}")]
    Timeout(TimeoutKind),
    /// An internal error in this node or in wasmtime.
    #[error("internal error while running the guest: {0}")]
    Host(String),
    /// The instance was already dead, so the guest did not run. The caller needs a new instance.
    #[error("the instance has been terminated")]
    Dead,
}

/// The result of a call and its writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallOutput {
    pub result: Result<Reply, CallError>,
    /// The call's writes, sorted by key and deduplicated. Empty unless there is a reply.
    pub writes: Vec<Write>,
}

/// The status of every shard handler reply.
const STATUS_OK: u16 = 200;

/// The lowest status that indicates a failure of the component.
const STATUS_FAILED_MIN: u16 = 500;
/// The header with which a response of any status discards its call's writes.
const ROLLBACK_HEADER: &str = "shardloom-rollback";

impl Reply {
    /// Returns whether the call's writes should be committed.
    pub(crate) fn should_commit(&self) -> bool {
        self.status < STATUS_FAILED_MIN
            && !self.grpc_failed()
            && self.headers.iter().all(|(name, _)| name != ROLLBACK_HEADER)
    }

    /// Returns whether this is a failed gRPC call, which still has HTTP status 200. The gRPC status is in the
    /// trailers, or in the headers if there is no body.
    fn grpc_failed(&self) -> bool {
        let mut fields = self.headers.iter().chain(&self.trailers);
        fields.any(|(name, value)| name == GRPC_STATUS && value != GRPC_OK)
    }
}

/// The header or trailer that carries the gRPC status.
const GRPC_STATUS: &str = "grpc-status";

/// The gRPC status of a successful call.
const GRPC_OK: &str = "0";

/// The result of a guest that ran to completion, and whether its instance can be called again.
pub(crate) struct GuestOutcome {
    pub(crate) result: Result<Reply, CallError>,
    pub(crate) usable: bool,
}

/// Size limits for a reply.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyLimits {
    pub(crate) reply_bytes: u64,
    headers: u32,
    header_bytes: u32,
}

impl ReplyLimits {
    pub(crate) fn new(limits: &Limits) -> ReplyLimits {
        ReplyLimits {
            reply_bytes: limits.reply_bytes,
            headers: limits.reply_headers,
            header_bytes: limits.reply_header_bytes,
        }
    }

    pub(crate) fn check(&self, reply: Reply) -> Result<Reply, LimitHit> {
        let fields = || reply.headers.iter().chain(&reply.trailers);
        let header_bytes: usize = fields().map(|(name, value)| name.len() + value.len()).sum();
        if reply.body.len() as u64 > self.reply_bytes {
            Err(LimitHit::Reply(self.reply_bytes))
        } else if fields().count() as u64 > u64::from(self.headers) {
            Err(LimitHit::ReplyHeaders(self.headers))
        } else if header_bytes as u64 > u64::from(self.header_bytes) {
            Err(LimitHit::ReplyHeaderBytes(self.header_bytes))
        } else {
            Ok(reply)
        }
    }
}

impl From<StopReason> for CallError {
    fn from(reason: StopReason) -> CallError {
        match reason {
            StopReason::Timeout(kind) => CallError::Timeout(kind),
            StopReason::Limit(hit) => CallError::Limit(hit),
            StopReason::Trap(trap) => CallError::Trap(trap),
            StopReason::Host(text) => CallError::Host(text),
        }
    }
}

impl From<Request> for wit::Request {
    fn from(request: Request) -> wit::Request {
        let Request { key, method, headers, body, .. } = request;
        let headers = headers.into_iter().map(|(name, value)| (name, escapes_to_latin1(value))).collect();
        wit::Request { key, method, headers, body }
    }
}

impl From<wit::Reply> for Reply {
    fn from(reply: wit::Reply) -> Reply {
        Reply { status: STATUS_OK, headers: reply.headers, body: reply.body, trailers: Vec::new() }
    }
}

impl From<wit::Failure> for Failure {
    fn from(failure: wit::Failure) -> Failure {
        match failure {
            wit::Failure::Invalid(text) => Failure::Invalid(truncate(text)),
            wit::Failure::NotFound(text) => Failure::NotFound(truncate(text)),
            wit::Failure::Conflict(text) => Failure::Conflict(truncate(text)),
            wit::Failure::Failed(text) => Failure::Failed(truncate(text)),
        }
    }
}
