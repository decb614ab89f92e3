//! The `objects` import, through which a gateway calls objects without HTTP.

use std::sync::Arc;

use futures::future::BoxFuture;
use wasmtime::component::{Accessor, HasSelf};

use crate::bindings::objects::shardloom::shard::objects as wit;
use crate::guest::Guest;
use crate::outgoing::RequestSlot;

/// A gateway's call to an object. Nothing in it has been validated.
#[derive(Debug)]
pub struct ObjectCall {
    pub workload: String,
    pub key: String,
    pub method: String,
    /// The user for whom the gateway acts, or empty for an anonymous visitor.
    pub subject: String,
    pub is_query: bool,
    pub headers: Vec<(String, String)>,
    /// The URL parameters other than the key and the method.
    pub parameters: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// The client API's response to a call that has not succeeded.
#[derive(Debug)]
pub struct ObjectCallFailure {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// Checks and executes the calls that a gateway makes while it serves one request.
pub trait ObjectInvoker: Send + Sync {
    /// Returns the body of the reply. The call must hold `slot` while it runs.
    ///
    /// # Cancel safety
    /// Dropping the future abandons the call, which may already have started.
    fn invoke(
        self: Arc<Self>,
        call: ObjectCall,
        slot: RequestSlot,
    ) -> BoxFuture<'static, Result<Vec<u8>, ObjectCallFailure>>;
}

impl wit::Host for Guest {}

impl wit::HostWithStore<Guest> for HasSelf<Guest> {
    async fn invoke(
        accessor: &Accessor<Guest, Self>,
        workload: String,
        key: String,
        method: String,
        subject: String,
        wit::Options { kind, headers, parameters }: wit::Options,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, wit::Failure> {
        let is_query = matches!(kind, wit::Kind::Query);
        let call = ObjectCall { workload, key, method, subject, is_query, headers, parameters, body };
        let reply = accessor.with(|mut access| {
            let guest = access.get();
            let invoker = Arc::clone(&guest.gateway_request.as_ref()?.objects);
            Some(invoker.invoke(call, guest.wasi().request_slot()))
        });
        let result = reply.ok_or_else(not_a_gateway)?.await;
        result.map_err(|ObjectCallFailure { status, headers, body }| wit::Failure { status, headers, body })
    }
}

fn not_a_gateway() -> wit::Failure {
    let status = http::StatusCode::FORBIDDEN.as_u16();
    let problem = serde_json::json!({
        "status": status,
        "code": "forbidden",
        "title": "Permission denied",
        "detail": "only a gateway can call objects this way: set key_from = \"none\" in shardloom.toml",
        "executed": "no",
        "retryable": false,
        "epoch": 0,
    });
    let content_type = ("content-type".to_owned(), "application/problem+json".to_owned());
    wit::Failure { status, headers: vec![content_type], body: problem.to_string().into_bytes() }
}
