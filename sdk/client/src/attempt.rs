//! Sends one request to one node and classifies the response.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, Response, StatusCode};
use shardloom_sharding::ids::{ClusterId, Epoch, NodeId, ShardId};

use crate::address::Address;
use crate::call::{EVENT_STREAM, Place, Reply, RequestTemplate};
use crate::cluster_pin::{CLUSTER_HEADER, ClusterReport};
use crate::error::{Executed, Problem, Reason};
use crate::owners::Owner;
use crate::pool::{BodyStream, Pool, TransportError};
use crate::retry::{AttemptFailure, RejectionScope};

/// The node's timeout is shorter than the attempt's by `1 / GRACE_DIVISOR`, so that its timeout response
/// arrives in time.
const GRACE_DIVISOR: u32 = 10;
/// Upper limit of that grace period.
const GRACE_MAX: Duration = Duration::from_millis(100);
/// Optional header with the `host:port` of the node that ran the call.
const NODE_HTTP: &str = "shardloom-node-http";
/// Header with the shards of a workload that does not have the default layout.
const LAYOUT: &str = "shardloom-layout";
/// Maximum bytes read from the body of a rejected subscription.
const REJECTION_BYTES_MAX: usize = 1 << 20;
/// Statuses that a proxy returns while its node is down or busy.
const TRANSIENT_STATUSES: [u16; 4] = [429, 502, 503, 504];
/// Workload errors that use one of those statuses but are permanent.
const PERMANENT_CODES: [&str; 2] = ["guest-timeout", "no-response"];

/// The code with which a node of another cluster rejects a request.
const WRONG_CLUSTER: &str = "wrong-cluster";
/// The statuses of a reply and of a workload's errors. A client stays with the cluster that sent them.
const FINAL_STATUSES: [u16; 5] = [200, 400, 404, 409, 422];

/// The result of one attempt.
pub(crate) struct AttemptResult<T = Reply> {
    /// Where the call ran, if the response reports it.
    pub(crate) routing: Option<RoutingInfo>,
    /// The cluster that the response names.
    pub(crate) cluster: Option<ClusterReport>,
    /// The reply, or the failure and its cause.
    pub(crate) outcome: Result<T, (AttemptFailure, Reason)>,
}

impl<T> AttemptResult<T> {
    /// Discards the response of another cluster. A node sends a final one only if the request had no ID yet,
    /// or if a proxy has dropped it.
    pub(crate) fn restrict_to(&mut self, intended: ClusterId, address: &Address) {
        let Some(report) = self.cluster.filter(|report| report.id != intended) else { return };
        self.routing = None;
        if report.is_final {
            let message = format!("cluster {} accepted a request for cluster {intended}", report.id);
            self.outcome = Err((
                AttemptFailure::Lost,
                unexpected_response(address, StatusCode::MISDIRECTED_REQUEST, &message),
            ));
        }
    }
}

/// Routing information from the response headers.
#[derive(Debug, Clone)]
pub(crate) struct RoutingInfo {
    pub(crate) shard: ShardId,
    pub(crate) layout: Option<String>,
    pub(crate) owner: Owner,
    pub(crate) address: Option<Address>,
}

/// Sends a call to one node.
///
/// # Cancel safety
/// See [`Pool::exchange`].
pub(crate) async fn attempt(
    pool: &Pool,
    address: &Address,
    template: &RequestTemplate,
    timeout: Duration,
) -> AttemptResult {
    let node_timeout = timeout - (timeout / GRACE_DIVISOR).min(GRACE_MAX);
    match pool.exchange(template.request(address, node_timeout), timeout).await {
        Ok(response) => classify_response(response, address),
        Err(error) => from_transport_error(error, address),
    }
}

/// Opens a feed on one node.
///
/// # Cancel safety
/// See [`Pool::exchange`].
pub(crate) async fn open_feed(
    pool: &Pool,
    address: &Address,
    template: &RequestTemplate,
    timeout: Duration,
) -> AttemptResult<BodyStream> {
    let (head, body) = match pool.open(template.request_without_timeout(address), timeout).await {
        Ok(response) => response.into_parts(),
        Err(error) => return from_transport_error(error, address),
    };
    let outcome = if head.status != StatusCode::OK {
        let (_, reason) = classify_error(
            head.status,
            &head.headers,
            &body.read_to_end(REJECTION_BYTES_MAX, timeout).await,
            address,
        );
        let (executed, is_permanent) = match &reason {
            Reason::Problem(problem) => (problem.executed, PERMANENT_CODES.contains(&problem.code.as_str())),
            Reason::Failure(_) => (Executed::RolledBack, true),
            _ => (Executed::No, false),
        };
        let is_other_cluster = matches!(&reason, Reason::Problem(problem) if problem.code == WRONG_CLUSTER);
        if TRANSIENT_STATUSES.contains(&head.status.as_u16()) && !is_permanent || is_other_cluster {
            Err((
                AttemptFailure::Rejected {
                    retry_after: retry_after(&head.headers),
                    scope: RejectionScope::Node,
                },
                reason,
            ))
        } else {
            Err((AttemptFailure::Final(executed), reason))
        }
    } else if media_type(&head.headers).starts_with(EVENT_STREAM) {
        Ok(body)
    } else {
        Err((
            AttemptFailure::Final(Executed::No),
            unexpected_response(address, head.status, "not an event stream"),
        ))
    };
    AttemptResult { routing: routing_info(&head.headers, address), cluster: cluster_report(&head), outcome }
}

fn from_transport_error<T>(error: TransportError, address: &Address) -> AttemptResult<T> {
    let address = address.clone();
    let outcome = Err(match error {
        TransportError::NotSent(message) => {
            (AttemptFailure::NotSent, Reason::Unreachable { address, words: message })
        }
        TransportError::Lost(message) => (AttemptFailure::Lost, Reason::Lost { address, words: message }),
    });
    AttemptResult { routing: None, cluster: None, outcome }
}

fn classify_response(response: Response<Bytes>, address: &Address) -> AttemptResult {
    let (head, body) = response.into_parts();
    let (routing_info, cluster) = (routing_info(&head.headers, address), cluster_report(&head));
    if head.status != StatusCode::OK {
        return AttemptResult {
            routing: routing_info,
            cluster,
            outcome: Err(classify_error(head.status, &head.headers, &body, address)),
        };
    }
    let outcome = match &routing_info {
        Some(RoutingInfo { shard, owner, .. }) => Ok(Reply {
            place: Place {
                node: owner.node.to_string(),
                shard: shard.0,
                epoch: owner.epoch.0,
                version: numeric_header(&head.headers, "shardloom-workload-version").unwrap_or_default(),
            },
            replayed: head.headers.contains_key("idempotent-replayed"),
            headers: head.headers,
            body,
            asked: address.clone(),
            attempts: 1,
        }),
        None => Err((
            AttemptFailure::Lost,
            unexpected_response(address, head.status, "missing or invalid shard headers"),
        )),
    };
    AttemptResult { routing: routing_info, cluster, outcome }
}

fn classify_error(
    status: StatusCode,
    headers: &HeaderMap,
    body: &Bytes,
    address: &Address,
) -> (AttemptFailure, Reason) {
    let problem = match serde_json::from_slice::<Problem>(body) {
        Ok(problem) if media_type(headers).starts_with("application/problem+json") => problem,
        // Possibly a proxy's response, so the call may or may not have been forwarded.
        _ => return (AttemptFailure::Lost, unexpected_response(address, status, "no problem document")),
    };
    let failure = match (problem.executed, problem.retryable || problem.code == WRONG_CLUSTER) {
        (Executed::No, true) => AttemptFailure::Rejected {
            retry_after: retry_after(headers),
            scope: if problem.code == "overloaded" { RejectionScope::Shard } else { RejectionScope::Node },
        },
        (Executed::Unknown, _) => AttemptFailure::Lost,
        (executed, _) => AttemptFailure::Final(executed),
    };
    (failure, problem.into_reason())
}

fn unexpected_response(address: &Address, status: StatusCode, message: &str) -> Reason {
    Reason::Strange { address: address.clone(), status: status.as_u16(), words: message.to_owned() }
}

/// Returns where the call ran, if the headers report it. They do not if the call failed before reaching a
/// shard.
fn routing_info(headers: &HeaderMap, responder: &Address) -> Option<RoutingInfo> {
    let node: NodeId = headers.get("shardloom-node")?.to_str().ok()?.parse().ok()?;
    let shard = ShardId(u32::try_from(numeric_header(headers, "shardloom-shard")?).ok()?);
    let epoch = Epoch(numeric_header(headers, "shardloom-epoch")?);
    let address = headers.get(NODE_HTTP).and_then(|value| value.to_str().ok());
    Some(RoutingInfo {
        shard,
        layout: headers.get(LAYOUT).map(|value| value.to_str().unwrap_or_default().to_owned()),
        owner: Owner { node, epoch },
        address: address.and_then(|value| responder.peer_address(value)),
    })
}

fn cluster_report(head: &http::response::Parts) -> Option<ClusterReport> {
    let id = head.headers.get(CLUSTER_HEADER)?.to_str().ok()?.parse().ok()?;
    Some(ClusterReport { id, is_final: FINAL_STATUSES.contains(&head.status.as_u16()) })
}

fn media_type(headers: &HeaderMap) -> &str {
    headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default()
}

fn retry_after(headers: &HeaderMap) -> Duration {
    Duration::from_secs(numeric_header(headers, RETRY_AFTER.as_str()).unwrap_or(0))
}

fn numeric_header(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
