//! Passes a gateway's inner requests and forwards to the handlers of the client API, under its identity.

use std::borrow::Cow;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, Method, Uri};
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use percent_encoding::percent_decode;
use shardloom::problem::{Code, Problem};
use shardloom::view::Workload;
use shardloom_protocol::call::{Executed, GuestReply};
use shardloom_protocol::gateway::GatewayCaller;

use crate::ingress::calls::live::queries;
use crate::ingress::calls::{self, WrittenBy, headers, messages, web};
use crate::ingress::hosts::RoutedByHost;
use crate::ingress::paths::{CALL_PREFIX, SEND_PREFIX, SENT_PREFIX, WEB_PREFIX};
use crate::server::NodeServer;

/// Names the user for whom a gateway acts. A fetch of a visitor's URL lacks it, and so reaches no object.
pub(super) const SUBJECT: &str = "shardloom-subject";
/// The response header that hands a socket or feed to an object.
const FORWARD: &str = "shardloom-forward";
/// Maximum size of a decoded subject. It fits an email address with a session ID, and each socket stores it.
const SUBJECT_BYTES_MAX: usize = 512;

/// A subject that a gateway has named.
pub(super) enum Subject<'a> {
    /// A value of the [`SUBJECT`] header, which is percent-encoded.
    Header(&'a [u8]),
    /// The argument of the `objects` import.
    Argument(&'a str),
}

/// Returns the identity of a call that names these subjects.
pub(super) fn caller<'a>(
    gateway: &Workload,
    mut subjects: impl Iterator<Item = Subject<'a>>,
) -> Result<Arc<GatewayCaller>, Problem> {
    let (Some(subject), None) = (subjects.next(), subjects.next()) else {
        let message =
            format!("a gateway must set one {SUBJECT} header, which is empty for an anonymous visitor");
        return Err(Problem::new(Code::Forbidden, message));
    };
    // Headers lose surrounding spaces on the way to a handler, which would turn one user into another.
    let is_valid = |subject: &str| {
        subject.len() <= SUBJECT_BYTES_MAX && !subject.contains(char::is_control) && subject.trim() == subject
    };
    let subject = match subject {
        Subject::Header(value) => percent_decode(value).decode_utf8().ok(),
        Subject::Argument(text) => Some(Cow::Borrowed(text)),
    };
    let Some(subject) = subject.filter(|subject| is_valid(subject)) else {
        let message = format!(
            "{SUBJECT} must be at most {SUBJECT_BYTES_MAX} bytes of percent-encoded UTF-8, without control \
             characters or surrounding spaces"
        );
        return Err(Problem::new(Code::BadRequest, message));
    };
    Ok(Arc::new(GatewayCaller {
        gateway: gateway.name.clone(),
        activation: gateway.activation,
        subject: subject.into_owned(),
    }))
}

/// Handles a request as `caller`. It must have the extension [`WrittenBy`]. Paths are not normalized, so a
/// key cannot select another route.
pub(super) fn dispatch(
    server: Arc<NodeServer>,
    caller: Arc<GatewayCaller>,
    mut request: Request,
) -> BoxFuture<'static, Response> {
    request.extensions_mut().insert(caller);
    let server = State(server);
    let prefix = [CALL_PREFIX, SEND_PREFIX, SENT_PREFIX, WEB_PREFIX]
        .into_iter()
        .find(|prefix| request.uri().path().starts_with(prefix));
    match (prefix, request.method()) {
        (Some(CALL_PREFIX), &Method::POST) => Box::pin(calls::call(server, request)),
        (Some(CALL_PREFIX), &Method::GET) => {
            Box::pin(async { queries::handle_query(server, request).await.into_response() })
        }
        (Some(SEND_PREFIX), &Method::POST) => Box::pin(messages::send(server, request)),
        (Some(SENT_PREFIX), &Method::GET) => Box::pin(messages::status(server, request.into_parts().0)),
        (Some(WEB_PREFIX), _) => Box::pin(async {
            match web::resolve(&server, request).await {
                Ok(route) => web::serve(server.0, route).await,
                Err(response) => response,
            }
        }),
        _ => {
            let message = "a gateway can use only GET and POST /v1/call/, POST /v1/send/, GET /v1/sent/ and /v1/keys/, and /w/";
            Box::pin(async move { Problem::new(Code::UnknownRoute, message).into_response() })
        }
    }
}

/// A gateway's decision to hand a socket or feed to an object.
pub(super) struct Forward {
    path: PathAndQuery,
    author: WrittenBy,
    caller: Arc<GatewayCaller>,
    /// The gateway's response headers, such as cookies and CORS headers.
    headers: HeaderMap,
}

impl Forward {
    /// Returns `None` for an ordinary response.
    pub(super) fn from_reply(
        gateway: &Arc<Workload>,
        reply: &GuestReply,
    ) -> Result<Option<Forward>, Problem> {
        let Some(path) = reply.header(FORWARD).filter(|_| (200..300).contains(&reply.status)) else {
            return Ok(None);
        };
        let invalid = |reason: &str| {
            Problem::new(Code::NoResponse, format!("invalid {FORWARD}: {reason}")).executed(Executed::Unknown)
        };
        let is_object_path = path.starts_with(CALL_PREFIX) || path.starts_with(WEB_PREFIX);
        let path = PathAndQuery::try_from(path).ok().filter(|_| is_object_path);
        let path = path.ok_or_else(|| invalid("expected a percent-encoded path under /v1/call/ or /w/"))?;
        let subjects = reply
            .headers
            .iter()
            .filter(|(name, _)| name == SUBJECT)
            .map(|(_, value)| Subject::Header(value.as_bytes()));
        let caller = caller(gateway, subjects).map_err(|problem| invalid(&problem.detail))?;
        let fields = reply.headers.iter().filter(|(name, _)| !name.starts_with("content-"));
        let headers = headers::from_guest(fields.cloned().collect(), None);
        Ok(Some(Forward { path, author: WrittenBy(Arc::clone(gateway)), caller, headers }))
    }

    /// Opens the subscription with the client's headers, but none of its URL parameters.
    pub(super) async fn open(self, server: Arc<NodeServer>, mut request: Request) -> Response {
        let mut uri = request.uri().clone().into_parts();
        uri.path_and_query = Some(self.path.clone());
        *request.uri_mut() = Uri::from_parts(uri).unwrap_or_else(|_| self.path.into());
        request.extensions_mut().remove::<RoutedByHost>();
        request.extensions_mut().insert(self.author);
        let mut response = dispatch(server, self.caller, request).await;
        let object_headers = std::mem::replace(response.headers_mut(), self.headers);
        response.headers_mut().extend(object_headers);
        response
    }
}
