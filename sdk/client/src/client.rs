//! The client's retry loop: tries the owner, then other nodes, until a reply arrives or the deadline passes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use shardloom_sharding::ids::ClusterId;

use crate::address::Address;
use crate::attempt::{AttemptResult, attempt};
use crate::call::{Call, Reply, RequestTemplate};
use crate::error::{CallError, Executed, Reason};
use crate::map_fetcher::MapError;
use crate::owners::OwnerCache;
use crate::pool::Pool;
use crate::retry::{RetryContext, RetryDecision, RetrySafety, RetryState};
use crate::routing::{MapRefresher, SharedRouting, all_addresses};

/// A client for the workloads of one cluster. Clones are cheap, and share connections and routing state.
///
/// The client learns from each reply which node owns the key's shard, and calls that node directly if it
/// knows its address. Addresses come from the shard map (which requires a [token](crate::Builder::token)),
/// from [`named_node`](crate::Builder::named_node), or from a reply. Otherwise it tries the nodes
/// round-robin, since any node forwards calls.
#[derive(Debug, Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    settings: Settings,
    pool: Pool,
    routing: SharedRouting,
    map_refresher: Option<MapRefresher>,
    rotation: AtomicUsize,
}

/// A client's configuration.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) nodes: Vec<Address>,
    pub(crate) deadline: Duration,
    pub(crate) attempts_max: u32,
    pub(crate) attempt_time_max: Duration,
}

impl Client {
    pub(crate) fn new(
        settings: Settings,
        pool: Pool,
        routing: SharedRouting,
        map_refresher: Option<MapRefresher>,
    ) -> Client {
        Client {
            inner: Arc::new(Inner { settings, pool, routing, map_refresher, rotation: AtomicUsize::new(0) }),
        }
    }

    /// Fetches the shard map now, so that even the first call goes directly to the owner. The client also
    /// fetches it automatically when calls need it.
    ///
    /// # Errors
    /// Fails if the client has no token or no node returns the map.
    ///
    /// # Cancel safety
    /// This method is cancel safe: it only reads.
    pub async fn read_map(&self) -> Result<(), MapError> {
        self.inner.map_refresher.as_ref().ok_or(MapError::NoToken)?.refresh().await
    }

    /// Sends a call, retrying as described in the [crate documentation](crate#retries).
    ///
    /// # Errors
    /// Returns the workload's own failure, or the reason why there is no reply. [`CallError::executed`]
    /// reports whether the call ran.
    ///
    /// # Cancel safety
    /// Dropping the future stops the attempts and closes the connection that is waiting for a reply. The call
    /// may have executed, or may still execute. To learn the outcome, make the call [`Call::idempotent`],
    /// keep it, and send it again. The client and its other calls are unaffected.
    pub async fn call(&self, call: &Call) -> Result<Reply, CallError> {
        let safety = if call.idempotency_key().is_some() { RetrySafety::Safe } else { RetrySafety::Unsafe };
        self.send(call, call.to_template()?, safety).await
    }

    /// Sends a query: a read-only call that does not wait for other calls. It is routed like a call, and is
    /// always safe to retry.
    ///
    /// # Errors
    /// Same as [`Client::call`], but never with [`Executed::Unknown`]. Fails if the call has a body.
    ///
    /// # Cancel safety
    /// This method is cancel safe: it only reads.
    pub async fn ask(&self, query: &Call) -> Result<Reply, CallError> {
        self.send(query, query.to_query_template()?, RetrySafety::Safe).await.map_err(CallError::for_query)
    }

    async fn send(
        &self,
        call: &Call,
        mut template: RequestTemplate,
        safety: RetrySafety,
    ) -> Result<Reply, CallError> {
        let inner = &*self.inner;
        let timeout = call.deadline.unwrap_or(inner.settings.deadline);
        let deadline = Instant::now() + timeout;
        let mut retry = RetryState::new(safety, inner.settings.attempts_max, inner.settings.attempt_time_max);
        let mut attempts = 0;
        loop {
            let order = self.candidates(call);
            for (index, address) in order.iter().enumerate() {
                let time_left = deadline.saturating_duration_since(Instant::now());
                if time_left.is_zero() {
                    let executed = retry.overall_outcome(Executed::No);
                    return Err(CallError { reason: Reason::Deadline(timeout), executed });
                }
                attempts += 1;
                // Another cluster would not know that an attempt in doubt has run.
                if template.cluster.is_none() || retry.overall_outcome(Executed::No) == Executed::No {
                    template.cluster = self.cluster();
                }
                let mut result =
                    attempt(&inner.pool, address, &template, retry.attempt_time(time_left)).await;
                self.record_attempt(call, address, &mut result);
                let (failure, reason) = match result.outcome {
                    Ok(reply) => return Ok(Reply { attempts, ..reply }),
                    Err(error) => error,
                };
                let context = RetryContext {
                    nodes_left: order.len() - index - 1,
                    time_left: deadline.saturating_duration_since(Instant::now()),
                    // Without randomness there is no jitter, which is still better than not retrying.
                    random: getrandom::u32().unwrap_or_default(),
                };
                match retry.decide(failure, context) {
                    RetryDecision::TryNextNode => {}
                    RetryDecision::Backoff(backoff) => {
                        tokio::time::sleep(backoff).await;
                        break;
                    }
                    RetryDecision::Stop(executed) => return Err(CallError { reason, executed }),
                }
            }
        }
    }

    /// Returns the address of the key's owner, if known. The next call for the key tries it first.
    pub fn owner(&self, workload: &str, key: &str) -> Option<Address> {
        self.inner.routing.lock().owners.owner_address(workload, key).cloned()
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.inner.routing.lock().pin.id()
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.inner.pool
    }

    /// Returns the nodes to try, in order.
    pub(crate) fn candidates(&self, call: &Call) -> Vec<Address> {
        let now = Instant::now();
        let routing = self.inner.routing.lock();
        // Until the cluster is known, concurrent calls must all start with the same node.
        let is_pinned = routing.pin.id().is_some();
        let rotation = if is_pinned { self.inner.rotation.fetch_add(1, Ordering::Relaxed) } else { 0 };
        let owner = routing.owners.owner_address(&call.workload, &call.key);
        if let (None, Some(map_refresher)) = (owner, &self.inner.map_refresher) {
            map_refresher.request_refresh(now);
        }
        routing.cooldowns.order(
            owner,
            &all_addresses(&self.inner.settings.nodes, &routing.owners),
            rotation,
            now,
        )
    }

    /// Updates the routing state from the result of an attempt, and discards a reply from another cluster.
    pub(crate) fn record_attempt<T>(&self, call: &Call, address: &Address, result: &mut AttemptResult<T>) {
        let now = Instant::now();
        let mut routing = self.inner.routing.lock();
        if result
            .cluster
            .is_some_and(|report| routing.pin.observe(&self.inner.settings.nodes, address, report))
        {
            routing.owners = OwnerCache::default();
        }
        if let Some(intended) = routing.pin.id() {
            result.restrict_to(intended, address);
        }
        let is_other_cluster =
            result.cluster.zip(routing.pin.id()).is_some_and(|(report, id)| report.id != id);
        match &result.outcome {
            _ if is_other_cluster => routing.cooldowns.mark_unreachable(address, now),
            Err((_, Reason::Unreachable { .. } | Reason::Lost { .. })) => {
                routing.cooldowns.mark_unreachable(address, now);
                if let Some(map_refresher) = &self.inner.map_refresher {
                    map_refresher.request_refresh(now);
                }
            }
            Ok(_) | Err(_) => routing.cooldowns.mark_reachable(address),
        }
        let Some(routing_info) = &result.routing else { return };
        if let Some(address) = &routing_info.address {
            routing.owners.record_address(routing_info.owner.node, address.clone());
        }
        routing.owners.record_owner(routing_info.shard, routing_info.owner);
        let layout = routing_info.layout.as_deref();
        routing.owners.record_shard(&call.workload, &call.key, routing_info.shard, layout);
    }
}
