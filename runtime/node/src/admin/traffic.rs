//! `GET /v1/traffic`: call statistics for the last few minutes. Each node counts its own calls, and the node
//! that receives the request aggregates them.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{RawQuery, State};
use futures::future::join_all;
use shardloom::calls::records::current_interval;
use shardloom::calls::records::traffic::{CallStats, INTERVAL_S, TrafficInterval};
use shardloom::problem::Problem;
use shardloom::view::View;
use shardloom_api::traffic::{
    Counted, LatencyCount, TRAFFIC, Traffic, TrafficMoment, TrafficQuery, WorkloadTraffic,
};

use super::node_ids::format_node_id as id;
use super::peer_client::PeerApiClient;
use crate::ingress::admin_request::parse_query;
use crate::server::NodeServer;

/// Number of sampling intervals in a minute.
const INTERVALS_PER_MINUTE: usize = (60 / INTERVAL_S) as usize;

/// `GET /v1/traffic`
pub async fn traffic(
    State(server): State<Arc<NodeServer>>,
    RawQuery(raw_query): RawQuery,
    peers: PeerApiClient,
) -> Result<Json<Traffic>, Problem> {
    let TrafficQuery { here } = parse_query(raw_query.as_deref().unwrap_or_default())?;
    let view = server.cluster.view();
    let local_report = local_traffic(&server, &view);
    if here {
        return Ok(Json(local_report));
    }
    let request = (String::new(), TrafficQuery { here: true });
    let peer_requests = view.live_nodes().filter(|node| *node != view.this_node).map(|node| {
        let (peers, view, request) = (&peers, &view, &request);
        async move { (node, peers.get(view, node, &TRAFFIC, &request.0, &request.1).await) }
    });
    let mut aggregate = TrafficAggregate::new(local_report);
    aggregate.not_counted_on.extend(view.unreachable_nodes().map(id));
    for (node, traffic) in join_all(peer_requests).await {
        match traffic {
            Ok(traffic) => aggregate.add(&traffic),
            Err(reason) => {
                tracing::debug!(%node, why = reason, "failed to fetch call statistics from a peer");
                aggregate.not_counted_on.push(id(node));
            }
        }
    }
    Ok(Json(aggregate.finish()))
}

/// Returns this node's own statistics.
fn local_traffic(server: &NodeServer, view: &View) -> Traffic {
    let moments = server.router.records.traffic.before(current_interval());
    let last = &moments[moments.len().saturating_sub(INTERVALS_PER_MINUTE)..];
    let workload = |name: &String| {
        let mut count = CallStats::default();
        last.iter().filter_map(|moment| moment.workloads.get(name)).for_each(|entry| count.add(entry));
        WorkloadTraffic { name: name.clone(), counted: to_api_counts(&count) }
    };
    Traffic {
        every_seconds: INTERVAL_S as u32,
        moments: moments.iter().map(moment_row).collect(),
        workloads: view.workloads.keys().map(workload).collect(),
        not_counted_on: Vec::new(),
    }
}

fn moment_row(moment: &TrafficInterval) -> TrafficMoment {
    let mut count = CallStats::default();
    moment.workloads.values().for_each(|entry| count.add(entry));
    let at_unix_ms = moment.number * INTERVAL_S * 1000;
    TrafficMoment { at_unix_ms, refused: moment.rejected, counted: to_api_counts(&count) }
}

fn to_api_counts(count: &CallStats) -> Counted {
    let latencies =
        count.latencies.iter().map(|(below_us, calls)| LatencyCount { below_us: *below_us, calls: *calls });
    Counted { calls: count.calls, errors: count.errors, latencies: latencies.collect(), ..Counted::default() }
}

/// Traffic statistics aggregated over several nodes.
struct TrafficAggregate {
    moments: BTreeMap<u64, (u64, CallStats)>,
    workloads: BTreeMap<String, CallStats>,
    not_counted_on: Vec<String>,
}

impl TrafficAggregate {
    /// Starts from one node's statistics, which determine the intervals and workloads in the result.
    fn new(first: Traffic) -> TrafficAggregate {
        let moments = first.moments.iter().map(|moment| (moment.at_unix_ms, Default::default())).collect();
        let workloads =
            first.workloads.iter().map(|entry| (entry.name.clone(), CallStats::default())).collect();
        let mut sum = TrafficAggregate { moments, workloads, not_counted_on: Vec::new() };
        sum.add(&first);
        sum
    }

    fn add(&mut self, traffic: &Traffic) {
        for moment in &traffic.moments {
            // A node whose clock is ahead reports an extra interval.
            if let Some((rejection, count)) = self.moments.get_mut(&moment.at_unix_ms) {
                *rejection += moment.refused;
                count.add(&from_api_counts(&moment.counted));
            }
        }
        for workload in &traffic.workloads {
            if let Some(count) = self.workloads.get_mut(&workload.name) {
                count.add(&from_api_counts(&workload.counted));
            }
        }
    }

    fn finish(self) -> Traffic {
        let moments = self.moments.into_iter().map(|(at_unix_ms, (rejection, count))| TrafficMoment {
            at_unix_ms,
            refused: rejection,
            counted: with_percentiles(&count),
        });
        let workloads = self.workloads.into_iter();
        Traffic {
            every_seconds: INTERVAL_S as u32,
            moments: moments.collect(),
            workloads: workloads
                .map(|(name, count)| WorkloadTraffic { name, counted: with_percentiles(&count) })
                .collect(),
            not_counted_on: self.not_counted_on,
        }
    }
}

fn from_api_counts(counts: &Counted) -> CallStats {
    let latencies = counts.latencies.iter().map(|latency| (latency.below_us, latency.calls)).collect();
    CallStats { calls: counts.calls, errors: counts.errors, latencies }
}

fn with_percentiles(count: &CallStats) -> Counted {
    let ms = |quantile| latency_quantile(&count.latencies, quantile).map(|us| us as f64 / 1000.0);
    let (p50_ms, p99_ms) = (ms(0.5), ms(0.99));
    Counted { calls: count.calls, errors: count.errors, p50_ms, p99_ms, latencies: Vec::new() }
}

/// Returns the upper bound of the latency bucket at `quantile` (0 to 1), or `None` if there were no calls.
fn latency_quantile(latencies: &BTreeMap<u64, u64>, quantile: f64) -> Option<u64> {
    let total: u64 = latencies.values().sum();
    let rank = ((total as f64 * quantile).ceil() as u64).max(1);
    let mut cumulative_calls = 0;
    let bucket = latencies.iter().find(|(_, calls)| {
        cumulative_calls += **calls;
        cumulative_calls >= rank
    });
    bucket.map(|(upper_bound, _)| *upper_bound)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_traffic(at_unix_ms: u64, below_us: u64, calls: u64) -> Traffic {
        let counts = Counted {
            calls,
            errors: 1,
            latencies: vec![LatencyCount { below_us, calls }],
            ..Counted::default()
        };
        Traffic {
            moments: vec![TrafficMoment { at_unix_ms, refused: 2, counted: counts.clone() }],
            workloads: vec![WorkloadTraffic { name: "w".into(), counted: counts }],
            ..Traffic::default()
        }
    }

    #[test]
    fn aggregates_counts_and_latencies() {
        let mut sum = TrafficAggregate::new(sample_traffic(10_000, 500, 99));
        sum.add(&sample_traffic(10_000, 80_000, 1));
        sum.add(&sample_traffic(20_000, 80_000, 7));
        let totals = sum.finish();
        let [moment] = &*totals.moments else { panic!("{totals:?}") };
        let Counted { calls, errors, p50_ms, p99_ms, .. } = moment.counted;
        assert_eq!((calls, errors, moment.refused), (100, 2, 4));
        assert_eq!((p50_ms, p99_ms), (Some(0.5), Some(0.5)));
        assert_eq!(totals.workloads[0].counted.p99_ms, Some(80.0), "the last minute includes every call");
    }

    #[test]
    fn no_latency_without_calls() {
        assert_eq!(with_percentiles(&CallStats::default()), Counted::default());
    }
}
