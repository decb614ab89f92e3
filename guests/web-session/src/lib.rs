//! Visits of a session that this component names itself, as servers of MCP do: by wasi:http 0.2 and wasi:keyvalue.
//!
//! A request without the header `mcp-session-id` begins a session (201), and one with it goes on (200); each is answered with the name,
//! in that header and in the cookie `visitor`, and with the number of its visits. A name that is not known here is 404, and `DELETE` ends
//! a session. `/live` opens a feed or a WebSocket for a known session.

use wasi::keyvalue0_2_0_draft2::store;
use wasip2::http::types::{
    Fields, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam,
};
use wasip2::random::random;

wit_bindgen::generate!({
    inline: "
        package shardloom:web-session;
        world state {
            import wasi:keyvalue/store@0.2.0-draft2;
        }
    ",
    path: "../../wit",
    world: "shardloom:web-session/state",
    generate_all,
});

const HEADER: &str = "mcp-session-id";

struct WebSession;

wasip2::http::proxy::export!(WebSession);

/// A response: its status, the session's name if it has one, and its text.
type Answer = (u16, Option<String>, String);

impl wasip2::exports::http::incoming_handler::Guest for WebSession {
    fn handle(request: IncomingRequest, outparam: ResponseOutparam) {
        let (status, name, text) = answer(&request).unwrap_or_else(|error| (500, None, format!("{error:?}")));
        let headers = Fields::new();
        if let Some(name) = name {
            let _ = headers.set(HEADER, &[name.clone().into_bytes()]);
            let _ = headers.set("set-cookie", &[format!("visitor={name}; Path=/; HttpOnly").into_bytes()]);
        }
        let _ = headers.set("shardloom-feed", &[b"*".to_vec()]);
        let response = OutgoingResponse::new(headers);
        let _ = response.set_status_code(status);
        let body = response.body().expect("a response has one body");
        ResponseOutparam::set(outparam, Ok(response));
        if let Ok(stream) = body.write() {
            let _ = stream.blocking_write_and_flush(text.as_bytes());
        }
        let _ = OutgoingBody::finish(body, None);
    }
}

fn answer(request: &IncomingRequest) -> Result<Answer, store::Error> {
    let bucket = store::open("visits")?;
    let named = request.headers().get(HEADER).into_iter().next();
    let Some(name) = named.map(|value| String::from_utf8_lossy(&value).into_owned()) else {
        let name = format!("{:016x}", random::get_random_u64());
        bucket.set(&name, b"1")?;
        return Ok((201, Some(name), "1".to_owned()));
    };
    if request.path_with_query().as_deref() == Some("/live") && bucket.exists(&name)? {
        return Ok((200, Some(name), "live".to_owned()));
    }
    let visits = bucket.get(&name)?.and_then(|kept| String::from_utf8(kept).ok()?.parse::<u64>().ok());
    let Some(visits) = visits else { return Ok((404, None, format!("there is no session {name}"))) };
    if matches!(request.method(), Method::Delete) {
        bucket.delete(&name)?;
        return Ok((204, None, String::new()));
    }
    let visits = (visits + 1).to_string();
    bucket.set(&name, visits.as_bytes())?;
    Ok((200, Some(name), visits))
}
