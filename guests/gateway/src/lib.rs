//! A gateway for tests that uses plain wasi:http 0.2. It relays each request to the same path on
//! `shardloom.internal`, and forwards sockets and feeds there without their other URL parameters.
//!
//! | Request header | Effect |
//! |---|---|
//! | `x-user` | Names the subject. A real gateway would check a login |
//! | `x-host` | Relays to this host, with all headers and no subject of its own |
//! | `x-inner-NAME` | Becomes the header `NAME` of the inner request |
//! | `x-then` | After the inner call: `trap`, `hang`, `read-state`, or `repeat` it a second later |

use wasip2::clocks::monotonic_clock::subscribe_duration;
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    ErrorCode, Fields, IncomingBody, IncomingRequest, OutgoingBody, OutgoingRequest, OutgoingResponse,
    ResponseOutparam, Scheme,
};

wit_bindgen::generate!({
    inline: "
        package shardloom:gateway;
        world state {
            import wasi:keyvalue/store@0.2.0-draft2;
        }
    ",
    path: "../../wit",
    world: "shardloom:gateway/state",
    generate_all,
});

const SECOND_NS: u64 = 1_000_000_000;
/// The most that one blocking write accepts.
const CHUNK_BYTES: usize = 4096;

type Headers = Vec<(String, Vec<u8>)>;

struct Response {
    status: u16,
    headers: Fields,
    body: Vec<u8>,
}

struct Gateway;

wasip2::http::proxy::export!(Gateway);

impl wasip2::exports::http::incoming_handler::Guest for Gateway {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let Response { status, headers, body } = match respond(&request) {
            Ok(response) => response,
            Err(error) => return ResponseOutparam::set(out, Err(error)),
        };
        let response = OutgoingResponse::new(headers);
        response.set_status_code(status).unwrap();
        let outgoing = response.body().unwrap();
        ResponseOutparam::set(out, Ok(response));
        write(outgoing, &body);
    }
}

fn respond(request: &IncomingRequest) -> Result<Response, ErrorCode> {
    let headers = request.headers().entries();
    let header =
        |name| headers.iter().find(|field| field.0 == name).and_then(|field| str::from_utf8(&field.1).ok());
    let subject = ("shardloom-subject".to_owned(), header("x-user").unwrap_or_default().into());
    let host = header("x-host");
    if host.is_none() && (header("upgrade").is_some() || header("accept") == Some("text/event-stream")) {
        let path = request.path_with_query().unwrap_or_default();
        let forward = ("shardloom-forward".to_owned(), path.split('&').next().unwrap_or_default().into());
        return Ok(Response {
            status: 200,
            headers: Fields::from_list(&[forward, subject]).unwrap(),
            body: Vec::new(),
        });
    }
    let mut inner_headers = headers.clone();
    // The node continues the trace by itself.
    inner_headers.retain(|(name, _)| name != "traceparent");
    for (name, _) in &mut inner_headers {
        *name = name.trim_start_matches("x-inner-").to_owned();
    }
    inner_headers.extend(host.is_none().then_some(subject));
    let body = read(request.consume().unwrap());
    let call = || relay(request, host.unwrap_or("shardloom.internal"), &inner_headers, &body);
    let response = call();
    match header("x-then") {
        Some("trap") => panic!("the client asked for a trap"),
        Some("hang") => subscribe_duration(3600 * SECOND_NS).block(),
        Some("read-state") => {
            drop(wasi::keyvalue0_2_0_draft2::store::open("").map(|bucket| bucket.get("key")))
        }
        Some("repeat") => {
            subscribe_duration(SECOND_NS).block();
            return call();
        }
        _ => {}
    }
    response
}

fn relay(
    request: &IncomingRequest,
    host: &str,
    headers: &Headers,
    body: &[u8],
) -> Result<Response, ErrorCode> {
    let inner = OutgoingRequest::new(Fields::from_list(headers).unwrap());
    inner.set_method(&request.method()).unwrap();
    inner.set_scheme(Some(&Scheme::Http)).unwrap();
    inner.set_authority(Some(host)).unwrap();
    inner.set_path_with_query(request.path_with_query().as_deref()).unwrap();
    let outgoing = inner.body().unwrap();
    let pending = outgoing_handler::handle(inner, None)?;
    write(outgoing, body);
    pending.subscribe().block();
    let response = pending.get().unwrap().unwrap()?;
    let headers = response.headers().clone();
    Ok(Response { status: response.status(), headers, body: read(response.consume().unwrap()) })
}

fn read(body: IncomingBody) -> Vec<u8> {
    let stream = body.stream().unwrap();
    let mut bytes = Vec::new();
    while let Ok(chunk) = stream.blocking_read(CHUNK_BYTES as u64) {
        bytes.extend(chunk);
    }
    bytes
}

/// A receiver may answer without reading the body, so errors are ignored.
fn write(body: OutgoingBody, bytes: &[u8]) {
    let stream = body.write().unwrap();
    let _ = bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| stream.blocking_write_and_flush(chunk));
    drop(stream);
    let _ = OutgoingBody::finish(body, None);
}
