//! `GET /v1/events?since=INDEX`: cluster events as server-sent events.
//!
//! An event's ID is its control log index, which is the same on every node. A client that loses its
//! connection can resume on another node by passing the last ID it saw in `last-event-id` or `since`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use shardloom::problem::{Code, Problem};
use shardloom_api::entry_time::Entry;
use shardloom_api::events::{About, Event, EventQuery, GAP, LAST_EVENT_ID, Moved, Standing};
use shardloom_control::{self as control, EventPage, MembershipState, ShardRange, TokenRole};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

use super::node_ids::{format_node_id as id, format_node_ids as ids};
use crate::ingress::admin_request::{parse_query, redact_values};
use crate::ingress::auth::{Authorized, CATCH_UP_TIMEOUT};
use crate::server::NodeServer;

/// Idle time after which a comment is sent, so that both sides detect a dead connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Number of events read from the ring buffer at a time.
const BATCH_SIZE: usize = 64;

/// The state of one client's event stream.
struct ClusterEventStream {
    server: Arc<NodeServer>,
    last_index: u64,
    /// Whether to report a gap if events were dropped. Initially true only if the client passed an index,
    /// which implies that it has seen the earlier events.
    report_gaps: bool,
    follow: bool,
    role: TokenRole,
    changed: watch::Receiver<u64>,
    heartbeat: Instant,
    _permit: OwnedSemaphorePermit,
}

/// `GET /v1/events`
pub async fn events(
    State(server): State<Arc<NodeServer>>,
    RawQuery(raw_query): RawQuery,
    Authorized(authorization): Authorized,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let EventQuery { since, follow } = parse_query(raw_query.as_deref().unwrap_or_default())?;
    // A reconnecting client repeats its original query and reports its progress in the header.
    let since = last_event_id(&headers)?.or(since);
    let Ok(permit) = Arc::clone(&server.event_streams).try_acquire_owned() else {
        let detail = "too many event streams are open on this node: try another node";
        return Err(Problem::new(Code::Overloaded, detail));
    };
    // The client may have seen a node that is ahead of this one.
    let view =
        server.cluster.view_when(|view| Some(view.applied) >= since, Instant::now() + CATCH_UP_TIMEOUT).await;
    // Otherwise its index is from another cluster, or from before this one went back to a disk snapshot.
    let is_foreign = view.lease_live && since > Some(view.applied);
    let gap = is_foreign.then(|| Ok(Bytes::from(format_gap(view.applied, since))));
    let state = ClusterEventStream {
        last_index: if is_foreign { view.applied } else { since.unwrap_or(0) },
        role: authorization.role(),
        report_gaps: since.is_some(),
        follow,
        changed: server.cluster.changed(),
        heartbeat: Instant::now() + HEARTBEAT_INTERVAL,
        server,
        _permit: permit,
    };
    let texts = stream::unfold(state, async |mut state| {
        let text = state.next().await?;
        Some((Ok::<Bytes, Infallible>(Bytes::from(text)), state))
    });
    let head = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
    Ok((head, Body::from_stream(stream::iter(gap).chain(texts))).into_response())
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let Some(value) = headers.get(LAST_EVENT_ID) else { return Ok(None) };
    let index = value.to_str().ok().and_then(|value| value.parse().ok());
    let bad_request =
        || Problem::new(Code::BadRequest, "last-event-id must be an event ID (a Raft log index)");
    index.map(Some).ok_or_else(bad_request)
}

impl ClusterEventStream {
    async fn next(&mut self) -> Option<String> {
        let close_token = self.server.close_token().clone();
        loop {
            if let Some(text) = self.next_batch() {
                self.heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
                return Some(text);
            }
            if !self.follow {
                return None;
            }
            tokio::select! {
                changed = self.changed.changed() => changed.ok()?,
                () = sleep_until(self.heartbeat) => {
                    self.heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
                    return Some(":\n\n".to_owned());
                }
                () = close_token.cancelled() => return None,
            }
        }
    }

    /// Formats the next batch of available events, if any.
    fn next_batch(&mut self) -> Option<String> {
        let EventPage { gap, events } = self.server.cluster.events(self.last_index, BATCH_SIZE);
        let mut text = String::new();
        if let Some(gap) = gap.filter(|_| self.report_gaps) {
            text.push_str(&format_gap(gap, Some(self.last_index)));
        }
        for (index, event) in &events {
            let mut about = event_details(event);
            if let control::Event::WeigherFailed { .. } = event {
                redact_values(self.role, about.reason.iter_mut());
            }
            let entry = Entry::new(*index, self.server.entry_time(*index));
            text.push_str(&format_sse(&Event { entry, kind: event.name().into(), about }));
            self.last_index = *index;
        }
        self.last_index = self.last_index.max(gap.unwrap_or(0));
        self.report_gaps = true;
        (!text.is_empty()).then_some(text)
    }
}

fn format_gap(index: u64, since: Option<u64>) -> String {
    format_sse(&Event {
        entry: Entry::new(index, None),
        kind: GAP.into(),
        about: About { since, ..About::default() },
    })
}

fn format_sse(event: &Event) -> String {
    // Serializing an event cannot fail.
    let data = serde_json::to_string(event).unwrap_or_default();
    format!("id: {}\nevent: {}\ndata: {data}\n\n", event.entry.index, event.kind)
}

/// Returns the machine-readable details of an event.
fn event_details(event: &control::Event) -> About {
    use control::Event as ControlEvent;
    let defaults = About::default();
    match event {
        ControlEvent::Founded { shard_count } => About { shard_count: Some(*shard_count), ..defaults },
        ControlEvent::MemberJoined { node, standing } | ControlEvent::MemberStanding { node, standing } => {
            About { node: Some(id(*node)), standing: Some(to_api_status(*standing)), ..defaults }
        }
        ControlEvent::MemberChanged { node }
        | ControlEvent::MemberRemoved { node }
        | ControlEvent::NodeReleased { node }
        | ControlEvent::NodeSilent { node }
        | ControlEvent::NodeReturned { node } => About { node: Some(id(*node)), ..defaults },
        ControlEvent::NodeQuarantined { node, reason } => {
            About { node: Some(id(*node)), reason: Some(reason.clone()), ..defaults }
        }
        ControlEvent::LeaderChanged { leader, term } => {
            About { leader: Some(id(*leader)), term: Some(term.0), ..defaults }
        }
        ControlEvent::VotersChanged { voters } => {
            About { voters: Some(ids(voters.iter().copied())), ..defaults }
        }
        ControlEvent::ShardsProposed { epoch, shards } | ControlEvent::ShardsRepaired { epoch, shards } => {
            About {
                epoch: Some(epoch.0),
                shards: Some(format_ranges(shards)),
                count: Some(count(shards)),
                ..defaults
            }
        }
        ControlEvent::ShardsMoved { epoch, moves } => {
            let move_rows = moves.iter().map(|move_rows| Moved {
                from: move_rows.from.map(id),
                to: move_rows.to.map(id),
                shards: format_ranges(&move_rows.shards),
                count: count(&move_rows.shards),
            });
            About { epoch: Some(epoch.0), moves: Some(move_rows.collect()), ..defaults }
        }
        ControlEvent::Deployed { name, version, component } => About {
            name: Some(name.clone()),
            version: Some(*version),
            component: Some(component.to_string()),
            ..defaults
        },
        ControlEvent::CanaryDeployed { name, version, component, share } => About {
            name: Some(name.clone()),
            version: Some(*version),
            component: Some(component.to_string()),
            share: Some(share.to_string()),
            ..defaults
        },
        ControlEvent::Promoted { name, version } | ControlEvent::RolledBack { name, version } => {
            About { name: Some(name.clone()), version: Some(*version), ..defaults }
        }
        ControlEvent::Undeployed { name }
        | ControlEvent::TokenRevoked { name }
        | ControlEvent::Paused { name }
        | ControlEvent::Resumed { name } => About { name: Some(name.clone()), ..defaults },
        ControlEvent::WeigherSet { component } | ControlEvent::WeightsSet { component } => {
            About { component: Some(component.to_string()), ..defaults }
        }
        ControlEvent::WeigherUnset => defaults,
        ControlEvent::WeigherFailed { component, reason } => {
            About { component: Some(component.to_string()), reason: Some(reason.clone()), ..defaults }
        }
        ControlEvent::SettingsChanged { values } => {
            let values = values.iter().map(|(setting, value)| (setting.name().to_owned(), *value));
            About { values: Some(values.collect()), ..defaults }
        }
        ControlEvent::CertificatesRotating { authority, phase } => {
            About { authority: Some(*authority), phase: Some(phase.name().to_owned()), ..defaults }
        }
        ControlEvent::CertificatesRotated { authority } => About { authority: Some(*authority), ..defaults },
        ControlEvent::TokenCreated { name, role } => {
            About { name: Some(name.clone()), role: Some(role.name().into()), ..defaults }
        }
        ControlEvent::FormatsRaised { level } => About { level: Some(level.0), ..defaults },
        ControlEvent::BackupRestored { backup, workloads } => {
            About { backup: Some(backup.to_string()), workloads: Some(*workloads), ..defaults }
        }
    }
}

fn to_api_status(membership: MembershipState) -> Standing {
    match membership {
        MembershipState::Pending => Standing::Pending,
        MembershipState::Active => Standing::Active,
        MembershipState::Draining => Standing::Draining,
    }
}

/// Formats shard ranges, for example `0-5,9`.
fn format_ranges(ranges: &[ShardRange]) -> String {
    let parts = ranges.iter().map(|range| match range.first == range.last {
        true => range.first.to_string(),
        false => format!("{}-{}", range.first, range.last),
    });
    parts.collect::<Vec<String>>().join(",")
}

fn count(ranges: &[ShardRange]) -> u32 {
    ranges.iter().map(|range| range.last.0 - range.first.0 + 1).sum()
}
