//! A gateway without the SDK that exports `http-handler` and imports `objects`.
//!
//! It relays `/v1/call/WORKLOAD/KEY?method=NAME` to that object, as the user in `x-user`. A real gateway
//! would check a login. [`probes`] has the routes and headers that only tests need.

mod probes;

use exports::shardloom::shard::http_handler::{self, BufferedResponse, Request, Response};
use shardloom::shard::objects::{self, Failure, Kind, Options};
use wasip3::http::types as wasi_http;

wit_bindgen::generate!({
    inline: "
        package shardloom:gateway-direct;
        world gateway {
            import shardloom:shard/objects@0.1.0;
            export shardloom:shard/http-handler@0.1.0;
        }
    ",
    path: "../../wit",
    world: "shardloom:gateway-direct/gateway",
    with: { "wasi:http/types@0.3.0": wasip3::http::types },
    generate_all,
});

struct Gateway;

export!(Gateway);
wasip3::http::service::export!(Gateway);

impl http_handler::Guest for Gateway {
    async fn handle(request: Request) -> Response {
        if !request.target.starts_with("/v1/call/") {
            return probes::respond(&request);
        }
        let result = relay(&request).await;
        probes::after_call(request).await;
        Response::Buffered(match result {
            Ok(body) => BufferedResponse { status: 200, headers: Vec::new(), body },
            Err(Failure { status, headers, body }) => BufferedResponse { status, headers, body },
        })
    }
}

/// The node sends requests with large or streamed bodies here.
impl wasip3::exports::http::handler::Guest for Gateway {
    async fn handle(request: wasi_http::Request) -> Result<wasi_http::Response, wasi_http::ErrorCode> {
        Ok(probes::echo(request))
    }
}

async fn relay(request: &Request) -> Result<Vec<u8>, Failure> {
    let rest = request.target.trim_start_matches("/v1/call/");
    let (path, method) = rest.split_once("?method=").unwrap_or((rest, ""));
    let (workload, key) = path.split_once('/').unwrap_or((path, ""));
    let subject = percent_decode(header(request, "x-user").unwrap_or_default());
    let kind = if request.method == "GET" { Kind::Query } else { Kind::Call };
    let options = Options { kind, headers: probes::inner_headers(request) };
    let workload = percent_decode(workload);
    let key = percent_decode(key);
    let method = percent_decode(method);
    objects::invoke(workload, key, method, subject, options, request.body.clone()).await
}

fn header<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    request.headers.iter().find(|field| field.0 == name).map(|field| field.1.as_str())
}

fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escape = part.split_at_checked(2);
        match escape.and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest))) {
            Some((byte, rest)) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            None => bytes.extend([b'%'].into_iter().chain(part.bytes())),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
