//! Admission control for client calls: authentication and per-key limits.
//!
//! - `issuers` verifies JSON Web Tokens with the keys that `issuer_keys` fetches.
//! - `key_limiter` limits calls by key prefix (`--key-limit`).
//! - `settings` validates the related deploy options.

mod issuer_keys;
mod issuers;
mod key_limiter;
mod settings;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use shardloom_protocol::admission::{AuthMode, CallLimit, KeyLimit};
use shardloom_protocol::credentials::{Credentials, VerifiedClaims};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::{KeyGroup, rpc};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::sync::Semaphore;
use tokio::time::{MissedTickBehavior, interval};

use self::issuers::IssuerCache;
use self::key_limiter::LimitExceeded;
pub use self::key_limiter::{KeyLimiter, KeyPermit};
pub use self::settings::validate_options;
use crate::access::Identity;
use crate::access::token_secret::digest;
use crate::cluster::ClusterClient;
use crate::problem::{Code, Problem};
use crate::view::{View, Workload};

/// How often nodes report their call counts to each other.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Concurrent rechecks per node. Beyond that, calls are rejected on the last reports, so that an overload
/// does not turn into traffic between nodes.
const RECHECKS_MAX: usize = 32;
/// How long a recheck waits: after that, the next periodic report is due anyway.
const RECHECK_TIMEOUT: Duration = REPORT_INTERVAL;

/// A node's admission control state.
#[derive(Debug)]
pub struct Admission {
    issuers: IssuerCache,
    rechecks: Semaphore,
    /// Call counts for keys that have limits.
    pub limiter: Arc<KeyLimiter>,
}

impl Admission {
    pub fn new(limiter: Arc<KeyLimiter>) -> Admission {
        Admission { issuers: IssuerCache::default(), rechecks: Semaphore::new(RECHECKS_MAX), limiter }
    }

    /// Identifies the caller from its bearer token, and from whether it counts as local. If the
    /// workload uses JWTs, this verifies the token, and fails if it is invalid or the issuer's keys are
    /// unavailable.
    pub async fn identify(
        &self,
        workload: &Workload,
        bearer: Option<&[u8]>,
        is_local: bool,
    ) -> Result<Identity, Problem> {
        if is_local {
            return Ok(Identity::Client(Credentials::Local(bearer.map(|bearer| Digest(digest(bearer))))));
        }
        let Some(bearer) = bearer else { return Ok(Identity::Client(Credentials::Nothing)) };
        Ok(Identity::Client(match &workload.spec.callers {
            AuthMode::Open | AuthMode::Local | AuthMode::Token | AuthMode::NamedToken => {
                Credentials::Token(Digest(digest(bearer)))
            }
            AuthMode::Jwt { issuer, audience } => {
                let audience = audience.as_deref().unwrap_or(&workload.name);
                // Boxed to keep the future of every call small.
                let subject = Box::pin(self.issuers.verify(bearer, issuer, audience)).await?;
                let (issuer, audience) = (issuer.clone(), audience.to_owned());
                Credentials::Issued(VerifiedClaims { issuer, audience, subject })
            }
        }))
    }

    /// Counts a call that a client sent to this node. The caller holds the permit until the call ends. Fails
    /// with `too-many-calls`.
    pub async fn acquire_key_permit(
        &self,
        cluster: &ClusterClient,
        workload: &Workload,
        key: &str,
    ) -> Result<Option<KeyPermit>, Problem> {
        let mut rechecked = Vec::new();
        loop {
            let limit_error = match enter(&self.limiter, workload, key, is_concurrency_limit) {
                Ok(permit) => return Ok(permit),
                Err(limit_error) => limit_error,
            };
            if limit_error.reporters.is_empty() || rechecked.contains(&limit_error.limit) {
                return Err(too_many_calls(workload, &limit_error));
            }
            let (Ok(_permit), Some(prefix)) = (self.rechecks.try_acquire(), limit_error.limit.group(key))
            else {
                return Err(too_many_calls(workload, &limit_error));
            };
            let (workload, prefix) = (workload.name.clone(), prefix.to_owned());
            let group = KeyGroup { workload, limit: limit_error.limit.clone(), prefix };
            // Boxed to keep the future of every call small.
            Box::pin(self.recheck(cluster, group, &limit_error.reporters)).await;
            rechecked.push(limit_error.limit);
        }
    }

    /// Asks `nodes` for their current counts of `group`. A node that does not reply keeps its last report.
    async fn recheck(&self, cluster: &ClusterClient, group: KeyGroup, nodes: &[NodeId]) {
        let deadline = tokio::time::Instant::now() + RECHECK_TIMEOUT;
        let fetch_count = |node: NodeId| {
            let reply =
                cluster.rpc(node, TrafficClass::Requests, rpc::CallsInFlight(group.clone()), deadline);
            async move { Some((node, reply.await.ok()?)) }
        };
        let current = join_all(nodes.iter().copied().map(fetch_count)).await;
        self.limiter.refresh(group, current.into_iter().flatten(), Instant::now());
    }

    /// Keeps the cached keys of JWT issuers fresh. Runs until the node stops.
    pub async fn refresh_issuers(&self, cluster: &ClusterClient) {
        let mut ticks = interval(issuers::REFRESH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.issuers.refresh(&issuers_in_use(&cluster.view())).await;
        }
    }
}

fn issuers_in_use(view: &View) -> BTreeSet<String> {
    let canaries = view.workloads.values().filter_map(|workload| Some(&workload.canary.as_ref()?.workload));
    canaries
        .chain(view.workloads.values())
        .filter_map(|version| version.issuer())
        .map(str::to_owned)
        .collect()
}

/// Counts a call against its key's rate limits, on the shard's owner. Fails with `too-many-calls`.
pub fn check_rate_limits(limiter: &Arc<KeyLimiter>, workload: &Workload, key: &str) -> Result<(), Problem> {
    enter(limiter, workload, key, |limit| !is_concurrency_limit(limit))
        .map(drop)
        .map_err(|exceeded| too_many_calls(workload, &exceeded))
}

fn is_concurrency_limit(limit: &KeyLimit) -> bool {
    matches!(limit.most, CallLimit::Concurrent(_))
}

fn enter(
    limiter: &Arc<KeyLimiter>,
    workload: &Workload,
    key: &str,
    applies: impl Fn(&KeyLimit) -> bool,
) -> Result<Option<KeyPermit>, LimitExceeded> {
    let limits = &workload.spec.key_limits;
    if limits.is_empty() {
        return Ok(None);
    }
    limiter.enter(&workload.name, key, limits.iter().filter(|limit| applies(limit)), Instant::now())
}

fn too_many_calls(workload: &Workload, limit_error: &LimitExceeded) -> Problem {
    let message = format!("rate limit of {} exceeded for this key: {}", workload.name, limit_error.limit);
    Problem::new(Code::TooManyCalls, message).retry_after(limit_error.retry_after_s)
}

/// Reports this node's call counts to the other nodes once a second.
pub async fn report_usage(admission: &Admission, cluster: &ClusterClient) {
    let mut ticks = interval(REPORT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let view = cluster.view();
        let nodes: Vec<NodeId> = view.live_nodes().collect();
        let usage = admission.limiter.tick(nodes.len(), Instant::now());
        if usage.is_empty() || nodes.len() < 2 {
            continue;
        }
        let other_nodes = nodes.into_iter().filter(|node| *node != view.this_node).collect();
        // A node that misses the report uses its even share.
        cluster
            .fan_out(other_nodes, TrafficClass::Control, rpc::KeyUsage(usage), REPORT_INTERVAL, || async {})
            .await;
    }
}
