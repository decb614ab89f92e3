//! `/v1/send` and `/v1/sent`, where clients send messages and hear of them, and
//! `/v1/workloads/{name}/messages`.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use shardloom_api::endpoint::segment;
use shardloom_api::messages::{
    Acted, Change, FateQuery, ListQuery, ManyMessages, Messages, MessagesChanged, Sent,
};
use shardloom_protocol::call::Executed;
use shardloom_protocol::key_from::KeyFrom;
use shardloom_protocol::messages::SentFate;
use tokio::time::Instant;

use super::web::key;
use super::{DEFAULT_TYPE, Target, decoded, headers, respond, take};
use crate::access::{Run, Way, allow};
use crate::calls::errand::Errand;
use crate::calls::follow_up::undelivered::MESSAGES_SINCE;
use crate::cluster::builds;
use crate::front::asked::{Asked, query};
use crate::front::auth::{CATCH_UP_MAX, bearer};
use crate::objects::messages::{listing, sent};
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// Where messages go.
pub(crate) const SEND_PREFIX: &str = "/v1/send/";
/// Where their senders ask for them.
pub(crate) const SENT_PREFIX: &str = "/v1/sent/";

/// `POST /v1/send/{workload}/{key}?method=NAME`
pub async fn send(State(server): State<Arc<NodeServer>>, request: Request) -> Response {
    let started = Instant::now();
    let target = match Target::of(&request, SEND_PREFIX, &server) {
        Ok(target) => Target { errand: Errand::Send, ..target },
        Err(problem) => return problem.into_response(),
    };
    if let Err(words) = builds::reaches(&server.cluster, MESSAGES_SINCE).await {
        return Problem::new(Code::Refused, format!("messages are not available yet: {words}"))
            .into_response();
    }
    let (workload, key) = (target.workload.clone(), target.key.clone());
    let view = server.router.view_with(&workload).await;
    let answer = async {
        if let Some(http) = view.workloads.get(&workload).and_then(|found| found.spec.http.as_ref()) {
            has_no_other_key(&http.key_from, &target, request.headers())?;
        }
        take(&server, &view, target, request).await
    };
    let answer = match answer.await {
        Ok(answer) => answer,
        refused => return respond(&server, &workload, refused, None, started),
    };
    let Ok(reply) = &answer.said else { return respond(&server, &workload, Ok(answer), None, started) };
    let id = String::from_utf8_lossy(&reply.body).into_owned();
    let location = format!("{SENT_PREFIX}{}/{}/{id}", segment(&workload), segment(&key));
    let mut response = (StatusCode::ACCEPTED, Json(Sent { id })).into_response();
    if let Ok(location) = HeaderValue::try_from(location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    headers::add_place(response.headers_mut(), &answer.place, &view);
    response
}

/// A component of wasi:http gets the message as a request to the path that stands in place of the method. If
/// such a request has a key, it is the one that the message is for: else a client could reach by one key what
/// is another's.
///
/// # Errors
/// `bad-request`
fn has_no_other_key(key_from: &KeyFrom, target: &Target, headers: &HeaderMap) -> Result<(), Problem> {
    let asked = target.method.strip_prefix('/').unwrap_or(&target.method);
    let (path, query) = asked.split_once('?').map_or((asked, None), |(path, query)| (path, Some(query)));
    let said = key::said(key_from, &format!("/{path}"), query, headers)?;
    match said.filter(|said| *said != target.key) {
        None => Ok(()),
        Some(said) => {
            let words = format!(
                "the message is for {:?}, but its {key_from} is {said:?}: they must be the same",
                target.key
            );
            Err(Problem::new(Code::BadRequest, words))
        }
    }
}

/// `GET /v1/sent/{workload}/{key}/{id}?wait_ms=MS`
pub async fn fate(State(server): State<Arc<NodeServer>>, uri: Uri, headers: HeaderMap) -> Response {
    look(&server, &uri, &headers).await.unwrap_or_else(Problem::into_response)
}

async fn look(server: &NodeServer, uri: &Uri, from: &HeaderMap) -> Result<Response, Problem> {
    let path = uri.path().strip_prefix(SENT_PREFIX).unwrap_or_default();
    let parts: Vec<&str> = path.split('/').collect();
    let &[workload, key, id] = &parts[..] else {
        return Err(Problem::new(Code::UnknownRoute, "the path must be /v1/sent/WORKLOAD/KEY/ID"));
    };
    let FateQuery { wait_ms } = query(uri.query().unwrap_or_default())?;
    let (workload, key) = (decoded(workload, "the workload's name")?, decoded(key, "the key")?);
    let view = server.cluster.view_when(|view| view.lease_live, Instant::now() + CATCH_UP_MAX).await;
    if !view.lease_live {
        return Err(Problem::new(
            Code::NoLeader,
            "cannot authorize the request because this node has no lease: retry, or use another node",
        ));
    }
    if let Some(deployed) = view.workloads.get(&workload) {
        // The reply is for those who may have sent the message.
        let version = server.router.version_for(&view, deployed, &key).await?;
        let by = server.admission.identify(&version, bearer(from)).await?;
        allow(&by, Run::new(version, Way::Sender, ""), &view.access)?;
    }
    // Its record may have expired after it was executed.
    let unknown = || {
        let detail = format!("there is no record of message {id} for {key:?}");
        Problem::new(Code::NotFound, detail).executed(Executed::Unknown)
    };
    let ticket = u64::from_str_radix(id, 16).map_err(|_| unknown())?;
    let until = Instant::now() + Duration::from_millis(wait_ms.min(server.timings.call_max_ms));
    Ok(match sent::fate(server, (&workload, &key, ticket), until).await? {
        SentFate::Waits(_) if view.paused.contains(&workload) => {
            let reason = format!("delivery is paused; run `shardloom resume {workload}` to resume it\n");
            (StatusCode::ACCEPTED, reason).into_response()
        }
        SentFate::Waits(trouble) => {
            let words = trouble
                .map_or_else(String::new, |trouble| format!("the message will be retried: {trouble}\n"));
            (StatusCode::ACCEPTED, words).into_response()
        }
        SentFate::Done(Some(reply)) => {
            let mut response = Response::new(Body::from(reply.body));
            *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::BAD_GATEWAY);
            *response.headers_mut() = headers::from_guest(reply.headers, Some(DEFAULT_TYPE));
            response
        }
        // It was carried out, and its reply is not kept.
        SentFate::Done(None) => StatusCode::NO_CONTENT.into_response(),
        SentFate::GivenUp(trouble) => return Err(Problem::new(Code::Failed, trouble)),
        SentFate::Unknown => return Err(unknown()),
    })
}

/// `GET /v1/workloads/{name}/messages`
pub async fn list(server: Arc<NodeServer>, asked: Asked<ListQuery>) -> Result<Messages, Problem> {
    listing::list(&server, &asked.parameter, asked.query).await
}

/// `POST /v1/workloads/{name}/messages`
pub async fn change(server: Arc<NodeServer>, asked: Asked<(), Change>) -> Result<Acted, Problem> {
    listing::change(&server, &asked.by, &asked.parameter, asked.body).await
}

/// `POST /v1/workloads/{name}/messages/many`
pub async fn change_many(
    server: Arc<NodeServer>,
    asked: Asked<(), ManyMessages>,
) -> Result<MessagesChanged, Problem> {
    let changed = listing::change_many(&server, &asked.by, &asked.parameter, asked.body.changes).await?;
    Ok(MessagesChanged { changed })
}
