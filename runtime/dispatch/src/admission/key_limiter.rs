//! Limits calls by key prefix.
//!
//! Concurrency limits are counted on the node that receives the call. Rate limits are counted on the shard's
//! owner, which sees all calls for a key. Each node reports its counts to the others once a second, so a
//! limit that covers many keys also holds across the cluster: a node admits whatever the others leave unused,
//! and never less than its even share. For one second after a sudden burst, each node may admit the full
//! limit.
//!
//! A report of concurrent calls is stale as soon as one of them ends. So [`LimitExceeded`] names the nodes
//! whose reports caused a rejection, and the caller can ask them for their current counts.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::admission::{CallLimit, KeyLimit};
use shardloom_protocol::peer::{KeyGroup, KeyUsage};
use shardloom_sharding::ids::NodeId;

/// The maximum number of separately counted key groups, at about 300 bytes each. Further groups share one
/// counter per limit until others become idle.
const GROUPS_MAX: usize = 65_536;
/// How long another node's report stays valid.
const REPORT_TTL: Duration = Duration::from_secs(5);
/// The maximum number of groups in one report. The busiest are reported, and the rest get at least their even
/// share.
const REPORT_GROUPS_MAX: usize = 10_000;

/// Counts client calls against the key limits of their workloads.
#[derive(Debug, Default)]
pub struct KeyLimiter(Mutex<HashMap<LimitGroup, GroupCounter>>);

/// A set of calls that share a counter.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct LimitGroup {
    workload: String,
    limit: KeyLimit,
    /// The common key prefix, or `None` for the overflow group.
    prefix: Option<String>,
}

impl From<KeyGroup> for LimitGroup {
    fn from(KeyGroup { workload, limit, prefix }: KeyGroup) -> LimitGroup {
        LimitGroup { workload, limit, prefix: Some(prefix) }
    }
}

#[derive(Debug)]
struct GroupCounter {
    in_flight: u32,
    /// The tokens in the bucket: the number of calls that may be admitted immediately.
    tokens: f64,
    /// When `tokens` was last updated.
    updated_at: Instant,
    /// The approximate number of calls within the limit's time window.
    recent: f64,
    /// This node's share of the limit.
    share: f64,
    /// The latest report of each other node, and when it arrived.
    others: BTreeMap<NodeId, (u32, Instant)>,
    /// Whether this node's last report included the group.
    is_reported: bool,
}

/// The limit that rejected a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitExceeded {
    pub limit: KeyLimit,
    /// The time until a retry, in whole seconds.
    pub retry_after_s: u64,
    /// The nodes whose reports fill a concurrency limit. Empty if this node's own calls fill it.
    pub reporters: Vec<NodeId>,
}

/// A call's slot under its key limits, released on drop.
#[derive(Debug)]
pub struct KeyPermit {
    limiter: Arc<KeyLimiter>,
    groups: Vec<LimitGroup>,
}

impl Drop for KeyPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts();
        for group in &self.groups {
            if let Some(count) = counts.get_mut(group) {
                count.in_flight = count.in_flight.saturating_sub(1);
            }
        }
    }
}

/// Returns a limit's count and time window. A concurrency limit has no window.
fn rate(quota: CallLimit) -> (f64, Option<Duration>) {
    match quota {
        CallLimit::PerSecond(count) => (count.into(), Some(Duration::from_secs(1))),
        CallLimit::PerMinute(count) => (count.into(), Some(Duration::from_secs(60))),
        CallLimit::Concurrent(count) => (count.into(), None),
    }
}

impl GroupCounter {
    fn new(quota: CallLimit, now: Instant) -> GroupCounter {
        let (total_rate, _) = rate(quota);
        GroupCounter {
            in_flight: 0,
            tokens: total_rate,
            updated_at: now,
            recent: 0.0,
            share: total_rate,
            others: BTreeMap::new(),
            is_reported: false,
        }
    }

    /// Refills the bucket and decays the recent count, up to `now`.
    fn advance(&mut self, quota: CallLimit, now: Instant) {
        if let (_, Some(window)) = rate(quota) {
            let fraction =
                now.saturating_duration_since(self.updated_at).as_secs_f64() / window.as_secs_f64();
            self.tokens = (self.tokens + fraction * self.share).min(self.share.max(1.0));
            self.recent *= (-fraction).exp();
        }
        self.updated_at = now;
    }

    /// Returns the seconds until another call can be admitted, or `None` if one can be admitted now.
    fn retry_after_s(&self, quota: CallLimit) -> Option<u64> {
        match rate(quota).1 {
            // Round the share down, or each node could admit one call beyond the cluster-wide limit.
            None => (f64::from(self.in_flight) + 1.0 > self.share).then_some(1),
            Some(_) if self.tokens >= 1.0 => None,
            Some(window) => {
                let seconds = (1.0 - self.tokens) * window.as_secs_f64() / self.share.max(f64::MIN_POSITIVE);
                Some(seconds.ceil().clamp(1.0, window.as_secs_f64()) as u64)
            }
        }
    }

    fn reporters(&self, quota: CallLimit) -> Vec<NodeId> {
        match quota {
            CallLimit::Concurrent(all) if self.in_flight < all => self.others.keys().copied().collect(),
            _ => Vec::new(),
        }
    }

    fn used_by_others(&self) -> f64 {
        self.others.values().map(|(calls, _)| f64::from(*calls)).sum()
    }

    /// Returns the quantity that the limit applies to: recent calls, or calls in flight.
    fn used(&self, quota: CallLimit) -> f64 {
        if rate(quota).1.is_some() { self.recent } else { self.in_flight.into() }
    }

    /// Moves this node's share halfway towards what the others leave unused. Going halfway prevents
    /// oscillation.
    fn adjust_share(&mut self, quota: CallLimit, nodes: usize, now: Instant) {
        self.others.retain(|_, (_, reported_at)| now.saturating_duration_since(*reported_at) < REPORT_TTL);
        let total_rate = rate(quota).0;
        let others_usage = self.used_by_others();
        let target = (total_rate - others_usage).max(total_rate / nodes.max(1) as f64);
        self.share = if others_usage == 0.0 { total_rate } else { (self.share + target) / 2.0 };
    }

    fn is_idle(&self, quota: CallLimit) -> bool {
        self.in_flight == 0 && self.others.is_empty() && self.used(quota) < 0.01
    }
}

impl KeyLimiter {
    /// Counts a call, and returns a permit to hold while it is in flight. If any limit rejects the call, it
    /// counts against none of them.
    pub fn enter<'a>(
        self: &Arc<KeyLimiter>,
        workload: &str,
        key: &str,
        limits: impl IntoIterator<Item = &'a KeyLimit>,
        now: Instant,
    ) -> Result<Option<KeyPermit>, LimitExceeded> {
        let mut counts = self.counts();
        let mut groups = Vec::new();
        for limit in limits {
            let Some(prefix) = limit.group(key) else { continue };
            let mut group = LimitGroup {
                workload: workload.to_owned(),
                limit: limit.clone(),
                prefix: Some(prefix.to_owned()),
            };
            if counts.len() >= GROUPS_MAX && !counts.contains_key(&group) {
                group.prefix = None;
            }
            let count = counts.entry(group.clone()).or_insert_with(|| GroupCounter::new(limit.most, now));
            count.advance(limit.most, now);
            if let Some(retry_after_s) = count.retry_after_s(limit.most) {
                let reporters = count.reporters(limit.most);
                return Err(LimitExceeded { limit: limit.clone(), retry_after_s, reporters });
            }
            groups.push(group);
        }
        for group in &groups {
            if let Some(count) = counts.get_mut(group) {
                count.in_flight += 1;
                count.tokens -= 1.0;
                count.recent += 1.0;
            }
        }
        drop(counts);
        Ok((!groups.is_empty()).then(|| KeyPermit { limiter: Arc::clone(self), groups }))
    }

    /// Stores another node's report.
    pub fn apply_report(&self, sender: NodeId, used: Vec<KeyUsage>, now: Instant) {
        let mut counts = self.counts();
        for KeyUsage { workload, limit, group, calls } in used {
            let quota = limit.most;
            let group = LimitGroup { workload, limit, prefix: Some(group) };
            if counts.len() < GROUPS_MAX || counts.contains_key(&group) {
                let count = counts.entry(group).or_insert_with(|| GroupCounter::new(quota, now));
                count.others.insert(sender, (calls, now));
            }
        }
    }

    /// Returns how many of a group's calls are in flight on this node.
    pub fn in_flight(&self, group: KeyGroup) -> u32 {
        self.counts().get(&group.into()).map_or(0, |count| count.in_flight)
    }

    /// Replaces the reports of other nodes with their current counts, and takes the slots that they leave.
    pub fn refresh(&self, group: KeyGroup, current: impl IntoIterator<Item = (NodeId, u32)>, now: Instant) {
        let total_rate = rate(group.limit.most).0;
        if let Some(count) = self.counts().get_mut(&group.into()) {
            count.others.extend(current.into_iter().map(|(node, calls)| (node, (calls, now))));
            count.share = count.share.max(total_rate - count.used_by_others());
        }
    }

    /// Adjusts this node's shares, drops idle groups, and returns the report for the other nodes. Must be
    /// called once a second. `nodes` is the number of live nodes.
    pub fn tick(&self, nodes: usize, now: Instant) -> Vec<KeyUsage> {
        let mut counts = self.counts();
        let mut report = Vec::new();
        counts.retain(|group, count| {
            let quota = group.limit.most;
            count.advance(quota, now);
            count.adjust_share(quota, nodes, now);
            let used = count.used(quota);
            // If every node is below this threshold, the limit is far from being reached.
            let is_near = used > rate(quota).0 / nodes.max(1) as f64 / 2.0;
            // Report once more after that, or the others would use the last count until it expires.
            let was_near = std::mem::replace(&mut count.is_reported, is_near);
            if (is_near || was_near)
                && let Some(prefix) = &group.prefix
            {
                report.push(KeyUsage {
                    workload: group.workload.clone(),
                    limit: group.limit.clone(),
                    group: prefix.clone(),
                    calls: used.round() as u32,
                });
            }
            !count.is_idle(quota)
        });
        drop(counts);
        report.sort_unstable_by_key(|used| std::cmp::Reverse(used.calls));
        report.truncate(REPORT_GROUPS_MAX);
        report
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<LimitGroup, GroupCounter>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(text: &str) -> Vec<KeyLimit> {
        vec![text.parse().unwrap()]
    }

    /// Returns how many of `calls` simultaneous calls are admitted.
    fn count_admitted(
        limiter: &Arc<KeyLimiter>,
        limits: &[KeyLimit],
        key: &str,
        calls: usize,
        now: Instant,
    ) -> usize {
        (0..calls).filter(|_| limiter.enter("w", key, limits, now).is_ok()).count()
    }

    #[test]
    fn rate_limit_applies_per_group() {
        let (limiter, limits, now) = (Arc::<KeyLimiter>::default(), limits("*/=10/s"), Instant::now());
        assert_eq!(count_admitted(&limiter, &limits, "a/1", 50, now), 10);
        assert_eq!(count_admitted(&limiter, &limits, "b/1", 50, now), 10);
        assert_eq!(count_admitted(&limiter, &limits, "a/2", 50, now + Duration::from_millis(500)), 5);
        let rejection = limiter.enter("w", "a/3", &limits, now + Duration::from_millis(500)).unwrap_err();
        assert_eq!(rejection.retry_after_s, 1);
        assert_eq!(count_admitted(&limiter, &limits, "a/2", 50, now + Duration::from_secs(60)), 10);
    }

    #[test]
    fn minute_limit_returns_retry_after() {
        let (limiter, limits, now) = (Arc::<KeyLimiter>::default(), limits("=2/min"), Instant::now());
        assert_eq!(count_admitted(&limiter, &limits, "a", 5, now), 2);
        assert_eq!(limiter.enter("w", "b", &limits, now).unwrap_err().retry_after_s, 30);
        assert!(limiter.enter("w", "b", &limits, now + Duration::from_secs(31)).is_ok());
    }

    #[test]
    fn dropped_permit_frees_slot() {
        let (limiter, limits, now) = (Arc::<KeyLimiter>::default(), limits("a=2"), Instant::now());
        let enter = || limiter.enter("w", "a1", &limits, now);
        let (first, _second) = (enter().unwrap(), enter().unwrap());
        assert!(enter().is_err());
        assert!(limiter.enter("w", "b", &limits, now).unwrap().is_none());
        drop(first);
        assert!(enter().is_ok());
    }

    #[test]
    fn rejected_call_is_not_counted() {
        let (limiter, now) = (Arc::<KeyLimiter>::default(), Instant::now());
        let both_limits = [limits("=10/s"), limits("a=1/s")].concat();
        assert_eq!(count_admitted(&limiter, &both_limits, "a", 20, now), 1);
        assert_eq!(count_admitted(&limiter, &both_limits, "b", 20, now), 9);
    }

    /// Offers each node `demand` calls per second for `seconds`, and returns how many each admitted in the
    /// last second.
    fn simulate(demand: &[usize], limit: &str, seconds: usize) -> Vec<usize> {
        let (limits, start) = (limits(limit), Instant::now());
        let nodes: Vec<Arc<KeyLimiter>> = demand.iter().map(|_| Arc::default()).collect();
        let mut last = Vec::new();
        for second in 0..seconds {
            last = vec![0; nodes.len()];
            for step in 0..100 {
                let now = start + Duration::from_millis((second * 1000 + step * 10) as u64);
                for (node, limiter) in nodes.iter().enumerate() {
                    let due = demand[node] * (step + 1) / 100 - demand[node] * step / 100;
                    last[node] += count_admitted(limiter, &limits, "k", due, now);
                }
            }
            let now = start + Duration::from_millis((second * 1000 + 999) as u64);
            let report: Vec<_> = nodes.iter().map(|limiter| limiter.tick(nodes.len(), now)).collect();
            for (from, report) in report.iter().enumerate() {
                for (to, limiter) in nodes.iter().enumerate().filter(|(to, _)| *to != from) {
                    assert_ne!(from, to);
                    limiter.apply_report(NodeId(from as u64), report.clone(), now);
                }
            }
        }
        last
    }

    #[test]
    fn nodes_share_limit_by_demand() {
        let is_near = |calls: usize, expected: usize| calls.abs_diff(expected) * 8 <= expected;
        let even_demand = simulate(&[300, 300, 300], "=300/s", 10);
        assert!(is_near(even_demand.iter().sum(), 300), "{even_demand:?}");
        let single_node_demand = simulate(&[900, 0, 0], "=300/s", 10);
        assert!(is_near(single_node_demand[0], 300), "{single_node_demand:?}");
        let uneven = simulate(&[900, 30, 0], "=300/s", 20);
        assert!(is_near(uneven.iter().sum(), 300) && uneven[1] >= 28, "{uneven:?}");
    }

    #[test]
    fn groups_overflow_and_expire() {
        let (limiter, limits, now) = (Arc::<KeyLimiter>::default(), limits("*=1/s"), Instant::now());
        for key in 0..GROUPS_MAX {
            assert_eq!(count_admitted(&limiter, &limits, &key.to_string(), 1, now), 1);
        }
        assert_eq!(
            count_admitted(&limiter, &limits, "x", 1, now) + count_admitted(&limiter, &limits, "y", 1, now),
            1
        );
        limiter.tick(1, now + Duration::from_secs(60));
        assert!(limiter.counts().is_empty());
    }

    #[test]
    fn stale_report_is_corrected() {
        let (limits, now) = (limits("*=1"), Instant::now());
        let [busy, other_limiter] = [(); 2].map(|()| Arc::<KeyLimiter>::default());
        let group = || KeyGroup { workload: "w".into(), limit: limits[0].clone(), prefix: "k".into() };
        let enter = |node: &Arc<KeyLimiter>| node.enter("w", "k", &limits, now);
        let call = enter(&busy).unwrap();
        assert_eq!(enter(&busy).unwrap_err().reporters, []);
        other_limiter.apply_report(NodeId(1), busy.tick(2, now), now);
        other_limiter.tick(2, now);
        other_limiter.refresh(group(), [(NodeId(1), busy.in_flight(group()))], now);
        assert_eq!(enter(&other_limiter).unwrap_err().reporters, [NodeId(1)]);

        drop(call);
        other_limiter.refresh(group(), [(NodeId(1), busy.in_flight(group()))], now);
        assert!(enter(&other_limiter).is_ok());
        // Nodes that do not ask get one last report.
        assert_eq!(busy.tick(2, now).iter().map(|used| used.calls).collect::<Vec<_>>(), [0]);
        assert_eq!(busy.tick(2, now), []);
    }
}
