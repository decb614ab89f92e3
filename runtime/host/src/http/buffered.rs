//! The `http-handler` export, which passes a request and its response as records.

use std::pin::pin;

use http::{HeaderName, HeaderValue, StatusCode, header};
use wasmtime::Store;
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{ComponentExportIndex, InstancePre, TypedFunc};

use super::reader::ResponseReader;
use super::{check_final_status, finish_p3, no_response, read_p3};
use crate::async_handler::start_at_once;
use crate::bindings::http_handler as wit;
use crate::call::{CallError, GuestOutcome, HttpTarget, Reply, Request};
use crate::fields;
use crate::guest::Guest;
use crate::outgoing::is_forbidden;
use crate::world::HTTP_HANDLER;

/// The largest request body that is passed in a record. The guest can read a larger one in parts, or not at
/// all, and so keep its memory small.
pub const BUFFERED_REQUEST_BYTES_MAX: usize = 1 << 20;

pub(super) type BufferedHandle = TypedFunc<(wit::Request,), (wit::Response,)>;

/// Returns the index of `handle`, or `None` if the component does not export the interface.
pub(super) fn find_export(pre: &InstancePre<Guest>) -> wasmtime::Result<Option<ComponentExportIndex>> {
    let (component, component_type) = (pre.component(), pre.component().component_type());
    let mut names = component_type.exports(component.engine()).map(|(name, _)| name);
    let Some(name) = names.find(|name| name.starts_with(HTTP_HANDLER)) else { return Ok(None) };
    let interface = component.get_export_index(None, name);
    let Some((ComponentItem::ComponentFunc(handle), index)) =
        component.get_export(interface.as_ref(), "handle")
    else {
        wasmtime::bail!("`{name}` has no function `handle`");
    };
    handle.typecheck::<(wit::Request,), (wit::Response,)>(&pre.instance_type())?;
    Ok(Some(index))
}

/// Returns whether a request fits into a record.
pub(super) fn accepts(request: &Request) -> bool {
    request.body.len() <= BUFFERED_REQUEST_BYTES_MAX && request.trailers.is_empty()
}

pub(super) async fn call(
    handle: &BufferedHandle,
    store: &mut Store<Guest>,
    request: Request,
    reader: &ResponseReader,
) -> wasmtime::Result<GuestOutcome> {
    let request = match to_record(request, store.data().transaction.is_stateless()) {
        Ok(request) => request,
        Err(error) => return Ok(GuestOutcome { result: Err(error), usable: true }),
    };
    let run = store.run_concurrent(async |accessor| {
        let result = match handle.call_concurrent(accessor, (request,)).await? {
            (wit::Response::Buffered(response),) => to_reply(response, reader),
            (wit::Response::Streamed(response),) => {
                let response =
                    accessor.with(|mut store| store.data_mut().wasi().ctx().table.delete(response))?;
                Box::pin(read_p3(accessor, response, reader)).await?
            }
        };
        Ok(finish_p3(accessor, result, reader).await)
    });
    start_at_once(pin!(run)).await?
}

fn to_record(request: Request, shows_upgrade: bool) -> Result<wit::Request, CallError> {
    let Request { method, mut headers, body, http, .. } = request;
    let Some(HttpTarget { tls, authority, path_and_query }) = http else {
        return no_response(super::NO_TARGET.into());
    };
    let origin = [if tls { "https://" } else { "http://" }, &authority].concat();
    headers.retain(|(name, _)| !is_forbidden(name, shows_upgrade));
    for (_, value) in &mut headers {
        *value = fields::escapes_to_latin1(std::mem::take(value));
    }
    headers.insert(0, (header::HOST.as_str().to_owned(), authority));
    Ok(wit::Request { method, origin, target: path_and_query, headers, body })
}

/// Applies the checks that wasi:http makes while a guest builds a response.
fn to_reply(response: wit::BufferedResponse, reader: &ResponseReader) -> Result<Reply, CallError> {
    let wit::BufferedResponse { status, headers, body } = response;
    let Ok(status_code) = StatusCode::from_u16(status) else {
        return no_response(format!("the component returned {status}, which is not an HTTP status"));
    };
    check_final_status(status_code)?;
    let reply = Reply { status, headers, body, trailers: Vec::new() };
    let mut reply = reader.limits.check(reply).map_err(CallError::Limit)?;
    let keeps_length = reader.has_no_body(status);
    for (name, value) in &mut reply.headers {
        name.make_ascii_lowercase();
        let is_valid = HeaderName::from_bytes(name.as_bytes()).is_ok()
            && HeaderValue::from_bytes(value.as_bytes()).is_ok()
            && !(keeps_length && name == header::CONTENT_LENGTH.as_str() && !is_length(value));
        if !is_valid {
            return no_response(format!("the response header {name:?} has an invalid name or value"));
        }
        if !value.is_ascii() {
            *value = fields::to_text(value.as_bytes());
        }
    }
    reply.headers.retain(|(name, _)| {
        !is_forbidden(name, false) && (keeps_length || name != header::CONTENT_LENGTH.as_str())
    });
    Ok(reply)
}

fn is_length(value: &str) -> bool {
    !value.starts_with('+') && value.parse::<u64>().is_ok()
}
