//! Sends a request through `wasi:http` 0.2, and blocks on its streams.

use std::io::Read;

use super::bindings::wasi::http0_2_0::outgoing_handler;
use super::bindings::wasi::http0_2_0::types::{
    self, ErrorCode, Fields, IncomingBody, IncomingResponse, Method, OutgoingBody, OutgoingRequest,
    RequestOptions, Scheme,
};
use super::bindings::wasi::io::streams::{InputStream, OutputStream, StreamError};
use super::nanoseconds;
use crate::http::{FetchError, PreparedRequest, RequestBody, Response};

/// Maximum bytes per read, which bounds the memory of one chunk.
const CHUNK_BYTES: usize = 1 << 16;

pub(crate) fn send(request: PreparedRequest) -> Result<Response, FetchError> {
    let outgoing = outgoing_request(&request)?;
    let PreparedRequest { authority, body, timeout, .. } = request;
    // Opening an empty body would make the request chunked.
    let is_empty = matches!(&body, RequestBody::Bytes(bytes) if bytes.is_empty());
    let outgoing_body = (!is_empty).then(|| outgoing.body().expect("the body is taken only once"));
    let options = timeout.map(|timeout| {
        let (options, timeout) = (RequestOptions::new(), Some(nanoseconds(timeout)));
        // These fail only on a host without timeouts.
        let _ = options.set_connect_timeout(timeout);
        let _ = options.set_first_byte_timeout(timeout);
        let _ = options.set_between_bytes_timeout(timeout);
        options
    });
    let future = outgoing_handler::handle(outgoing, options).map_err(|code| to_error(&authority, code))?;
    if let Some(outgoing_body) = outgoing_body {
        write_body(outgoing_body, body)?;
    }
    future.subscribe().block();
    let result = future.get().and_then(Result::ok).expect("the response is ready and taken only once");
    let response = result.map_err(|code| to_error(&authority, code))?;
    let entries = response.headers().entries().into_iter();
    let headers = entries.map(|(name, value)| (name, String::from_utf8_lossy_owned(value))).collect();
    let body = response.consume().expect("the body is taken only once");
    let stream = body.stream().expect("the stream is taken only once");
    let status = response.status();
    Ok(Response::new(status, headers, Chunks { stream, _body: body, _response: response, authority }))
}

fn outgoing_request(request: &PreparedRequest) -> Result<OutgoingRequest, FetchError> {
    let headers = request.headers.iter().map(|(name, value)| (name.clone(), value.clone().into_bytes()));
    let fields = Fields::from_list(&headers.collect::<Vec<_>>())
        .map_err(|_| FetchError::invalid("a request header is reserved or contains an invalid character"))?;
    let outgoing = OutgoingRequest::new(fields);
    // The host parses a standard method in `Other` like any other name.
    outgoing
        .set_method(&Method::Other(request.method.clone()))
        .and(outgoing.set_scheme(Some(if request.is_https { &Scheme::Https } else { &Scheme::Http })))
        .and(outgoing.set_authority(Some(&request.authority)))
        .and(outgoing.set_path_with_query(Some(&request.path)))
        .map_err(|()| FetchError::invalid("the method or URL contains an invalid character"))?;
    Ok(outgoing)
}

/// Fails only if the body cannot be read. A server may respond without reading the whole body, so write
/// errors are left for the response to report.
fn write_body(outgoing: OutgoingBody, body: RequestBody) -> Result<(), FetchError> {
    let stream = outgoing.write().expect("the stream is taken only once");
    match body {
        RequestBody::Bytes(bytes) => drop(write_all(&stream, &bytes)),
        RequestBody::Reader(mut reader) => {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                match reader.read(&mut buffer) {
                    Ok(0) => break,
                    Ok(count) if write_all(&stream, &buffer[..count]).is_err() => break,
                    Ok(_) => {}
                    Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(FetchError::unreadable_body(&error)),
                }
            }
        }
    }
    drop(stream);
    let _ = OutgoingBody::finish(outgoing, None);
    Ok(())
}

fn write_all(stream: &OutputStream, mut bytes: &[u8]) -> Result<(), StreamError> {
    while !bytes.is_empty() {
        match usize::try_from(stream.check_write()?).unwrap_or(usize::MAX) {
            0 => stream.subscribe().block(),
            capacity => {
                let (chunk, rest) = bytes.split_at(capacity.min(bytes.len()));
                stream.write(chunk)?;
                bytes = rest;
            }
        }
    }
    Ok(())
}

/// A response body. The field order matters, because dropping a resource before its children traps.
struct Chunks {
    stream: InputStream,
    _body: IncomingBody,
    _response: IncomingResponse,
    authority: String,
}

impl Iterator for Chunks {
    type Item = Result<Vec<u8>, FetchError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.stream.blocking_read(CHUNK_BYTES as u64) {
            Ok(chunk) => Some(Ok(chunk)),
            Err(StreamError::Closed) => None,
            Err(StreamError::LastOperationFailed(error)) => {
                let code = types::http_error_code(&error).unwrap_or(ErrorCode::HttpResponseIncomplete);
                Some(Err(to_error(&self.authority, code)))
            }
        }
    }
}

fn to_error(authority: &str, code: ErrorCode) -> FetchError {
    let name = wit_name(&code);
    let detail = match code {
        ErrorCode::DnsError(payload) => payload.rcode,
        ErrorCode::InternalError(detail) => detail,
        _ => None,
    };
    FetchError::new(authority, &name, detail.as_deref())
}

/// Converts a name such as `ErrorCode::HttpRequestDenied` to `HTTP-request-denied`.
fn wit_name(code: &ErrorCode) -> String {
    let debug = format!("{code:?}");
    let variant = debug.trim_start_matches("ErrorCode::").chars().take_while(char::is_ascii_alphabetic);
    let mut words: Vec<String> = Vec::new();
    for letter in variant {
        match words.last_mut() {
            Some(word) if letter.is_ascii_lowercase() => word.push(letter),
            _ => words.push(letter.to_ascii_lowercase().to_string()),
        }
    }
    for word in words.iter_mut().filter(|word| ["dns", "http", "ip", "tls", "uri"].contains(&word.as_str())) {
        word.make_ascii_uppercase();
    }
    words.join("-")
}
