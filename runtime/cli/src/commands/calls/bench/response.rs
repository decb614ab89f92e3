//! Parses HTTP responses: their framing, the node that ran the call, and its outcome.

use serde::Deserialize;
use shardloom_sharding::ids::{NodeId, ShardId};

/// The maximum number of response headers.
const HEADERS_MAX: usize = 128;

/// The status line and headers of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ResponseHead {
    /// The length of the head, in bytes.
    pub(super) bytes: usize,
    pub(super) status: u16,
    pub(super) body: BodyFraming,
    /// Whether the connection can be reused.
    pub(super) keep_alive: bool,
    /// The node that ran the call.
    pub(super) node: Option<NodeId>,
    /// The shard of the call's key.
    pub(super) shard: Option<ShardId>,
    /// The byte range within the head that holds that node's HTTP address.
    pub(super) address: std::ops::Range<usize>,
}

/// The way that a response body is delimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyFraming {
    /// A fixed length, in bytes.
    Length(u64),
    /// Chunked transfer encoding.
    Chunked,
    /// The body ends when the connection closes.
    UntilClosed,
}

/// Parses a response head. Returns `None` if it is incomplete, and an error if it is not HTTP.
pub(super) fn parse_head(bytes: &[u8], is_head_request: bool) -> Result<Option<ResponseHead>, String> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let length = match response.parse(bytes) {
        Ok(httparse::Status::Complete(length)) => length,
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(error) => return Err(format!("invalid HTTP response: {error}")),
    };
    let status = response.code.unwrap_or_default();
    let mut head = ResponseHead {
        bytes: length,
        status,
        body: BodyFraming::UntilClosed,
        keep_alive: response.version == Some(1),
        node: None,
        shard: None,
        address: 0..0,
    };
    for header in response.headers.iter() {
        apply_header(&mut head, header, bytes);
    }
    if is_head_request || status < 200 || status == 204 || status == 304 {
        head.body = BodyFraming::Length(0);
    }
    head.keep_alive &= head.body != BodyFraming::UntilClosed;
    Ok(Some(head))
}

fn apply_header(head: &mut ResponseHead, header: &httparse::Header<'_>, bytes: &[u8]) {
    let value = std::str::from_utf8(header.value).unwrap_or_default().trim();
    let is = |name: &str| header.name.eq_ignore_ascii_case(name);
    if is("content-length") {
        if let (Ok(length), false) = (value.parse(), head.body == BodyFraming::Chunked) {
            head.body = BodyFraming::Length(length);
        }
    } else if is("transfer-encoding") {
        head.body = BodyFraming::Chunked;
    } else if is("connection") {
        head.keep_alive &= !value.eq_ignore_ascii_case("close");
    } else if is("shardloom-node") {
        head.node = value.parse().ok();
    } else if is("shardloom-shard") {
        head.shard = value.parse().ok().map(ShardId);
    } else if is("shardloom-node-http") {
        // The value is a subslice of `bytes`, so the pointer difference is its offset.
        let start = (header.value.as_ptr() as usize).saturating_sub(bytes.as_ptr() as usize);
        head.address = start..start + header.value.len();
    }
}

/// Finds the end of a chunked body, starting from the chunk at `offset`. Returns `None` if the body is
/// incomplete. Advances `offset` to the last chunk that has started to arrive.
pub(super) fn end_of_chunks(bytes: &[u8], offset: &mut usize) -> Result<Option<usize>, String> {
    loop {
        let rest = bytes.get(*offset..).unwrap_or_default();
        let (size_line_len, size) = match httparse::parse_chunk_size(rest) {
            Ok(httparse::Status::Complete(parsed)) => parsed,
            Ok(httparse::Status::Partial) => return Ok(None),
            Err(_) => return Err("invalid chunk size in the response".into()),
        };
        if size == 0 {
            // Trailers may follow; an empty line ends them.
            let mut start = *offset + size_line_len;
            loop {
                let rest = bytes.get(start..).unwrap_or_default();
                let Some(end) = rest.windows(2).position(|pair| pair == b"\r\n") else { return Ok(None) };
                start += end + 2;
                if end == 0 {
                    return Ok(Some(start));
                }
            }
        }
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        let next = offset.saturating_add(size_line_len).saturating_add(size).saturating_add(2);
        if next > bytes.len() {
            return Ok(None);
        }
        *offset = next;
    }
}

/// A failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CallFailure {
    /// The error code.
    pub(super) code: String,
    /// Whether the call was executed.
    pub(super) executed: &'static str,
    /// A description of the failure.
    pub(super) detail: String,
}

impl CallFailure {
    /// Creates a failure that the client detected, rather than one that a node reported.
    pub(super) fn client_side(code: &str, executed: &'static str, detail: impl Into<String>) -> CallFailure {
        CallFailure { code: code.to_owned(), executed, detail: detail.into() }
    }

    /// Parses a response with status 400 or above.
    pub(super) fn from_response(head: &ResponseHead, body: &[u8]) -> CallFailure {
        #[derive(Deserialize)]
        struct Problem {
            code: String,
            executed: String,
            #[serde(default)]
            detail: String,
        }
        if let Ok(problem) = serde_json::from_slice::<Problem>(body) {
            let executed = match problem.executed.as_str() {
                "no" => "no",
                "rolled-back" => "rolled-back",
                _ => "unknown",
            };
            return CallFailure { code: problem.code, executed, detail: problem.detail };
        }
        // A `wasi:http` component can return any response. Its writes are committed unless the status is 5xx.
        let executed = match (head.node, head.status) {
            (None, _) => "unknown",
            (Some(_), 500..) => "rolled-back",
            (Some(_), _) => "yes",
        };
        let text = String::from_utf8_lossy(body);
        let detail: String = text.lines().next().unwrap_or_default().chars().take(200).collect();
        CallFailure { code: format!("status-{}", head.status), executed, detail }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nshardloom-node: 00000000000000a1\r\n\
        shardloom-shard: 7\r\nshardloom-node-http: n1:7080\r\n\r\nok";

    fn read(bytes: &[u8]) -> ResponseHead {
        parse_head(bytes, false).unwrap().unwrap()
    }

    #[test]
    fn parses_node_shard_and_length() {
        let head = read(GOOD);
        assert_eq!((head.status, head.body, head.keep_alive), (200, BodyFraming::Length(2), true));
        assert_eq!(&GOOD[head.bytes..], b"ok");
        assert_eq!((head.node, head.shard), (Some(NodeId(0xa1)), Some(ShardId(7))));
        assert_eq!(&GOOD[head.address], b"n1:7080");
    }

    #[test]
    fn handles_partial_and_invalid_heads() {
        for end in 0..read(GOOD).bytes {
            assert_eq!(parse_head(&GOOD[..end], false), Ok(None), "{end}");
        }
        assert!(parse_head(b"SSH-2.0-x\r\n\r\n", false).is_err());
    }

    #[test]
    fn determines_body_framing() {
        let body = |text: &str| {
            let head = read(format!("HTTP/1.1 {text}\r\n\r\n").as_bytes());
            (head.body, head.keep_alive)
        };
        assert_eq!(body("204 No Content"), (BodyFraming::Length(0), true));
        assert_eq!(
            body("200 OK\r\ntransfer-encoding: chunked\r\ncontent-length: 5"),
            (BodyFraming::Chunked, true)
        );
        assert_eq!(body("200 OK\r\ncontent-length: 5\r\nconnection: close"), (BodyFraming::Length(5), false));
        assert_eq!(body("200 OK"), (BodyFraming::UntilClosed, false));
        assert_eq!(parse_head(GOOD, true).unwrap().unwrap().body, BodyFraming::Length(0));
    }

    #[test]
    fn finds_end_of_chunked_body() {
        let full_body = b"3\r\nabc\r\n2;x=y\r\nde\r\n0\r\nt: 1\r\n\r\n";
        for end in 0..full_body.len() {
            assert_eq!(end_of_chunks(&full_body[..end], &mut 0), Ok(None), "{end}");
        }
        assert_eq!(end_of_chunks(full_body, &mut 0), Ok(Some(full_body.len())));
        assert!(end_of_chunks(b"zz\r\n", &mut 0).is_err());
    }

    #[test]
    fn failure_uses_problem_code_or_status() {
        let problem = br#"{"status":503,"code":"overloaded","executed":"no","detail":"later"}"#;
        let head = ResponseHead { status: 503, node: None, ..read(GOOD) };
        assert_eq!(
            CallFailure::from_response(&head, problem),
            CallFailure::client_side("overloaded", "no", "later")
        );
        assert_eq!(
            CallFailure::from_response(&head, b"Bad\nGateway"),
            CallFailure::client_side("status-503", "unknown", "Bad")
        );
        assert_eq!(
            CallFailure::from_response(&ResponseHead { status: 404, ..read(GOOD) }, b"").executed,
            "yes"
        );
        assert_eq!(
            CallFailure::from_response(&ResponseHead { status: 500, ..read(GOOD) }, b"").executed,
            "rolled-back"
        );
    }
}
