//! The `objects` import, through which a gateway or a Durable Object calls objects without HTTP.

use std::sync::Arc;

use wasmtime::component::{Accessor, HasSelf};

use crate::bindings::objects::shardloom::shard::objects as wit;
use crate::gateway_request::{ObjectCall, ObjectCallFailure, ObjectInvoker};
use crate::guest::Guest;

const NOT_A_GATEWAY: &str =
    "only a gateway can call objects this way: set key_from = \"none\" in shardloom.toml";

impl wit::Host for Guest {}

impl wit::HostWithStore<Guest> for HasSelf<Guest> {
    async fn invoke(
        accessor: &Accessor<Guest, Self>,
        workload: String,
        key: String,
        method: String,
        subject: String,
        wit::Options { kind, headers }: wit::Options,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, wit::Failure> {
        let is_query = matches!(kind, wit::Kind::Query);
        let reply = accessor.with(|mut access| {
            let guest = access.get();
            let invoker: Arc<dyn ObjectInvoker> = match &guest.gateway_request {
                Some(request) => Arc::clone(&request.objects),
                None => guest.current_event().ok_or_else(|| forbidden(NOT_A_GATEWAY))?,
            };
            let workload = guest.resolve(workload).map_err(|reason| forbidden(&reason))?;
            let call = ObjectCall { workload, key, method, subject, is_query, headers, body };
            Ok::<_, wit::Failure>(invoker.invoke(call, guest.wasi().request_slot()))
        });
        let result = reply?.await;
        result.map_err(|ObjectCallFailure { status, headers, body }| wit::Failure { status, headers, body })
    }
}

fn forbidden(detail: &str) -> wit::Failure {
    let status = http::StatusCode::FORBIDDEN.as_u16();
    let problem = serde_json::json!({
        "status": status,
        "code": "forbidden",
        "title": "Permission denied",
        "detail": detail,
        "executed": "no",
        "retryable": false,
        "epoch": 0,
    });
    let content_type = ("content-type".to_owned(), "application/problem+json".to_owned());
    wit::Failure { status, headers: vec![content_type], body: problem.to_string().into_bytes() }
}
