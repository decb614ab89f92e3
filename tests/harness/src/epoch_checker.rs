//! Checks two invariants across replies: each epoch has one owner, and an older epoch never follows a newer
//! one.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::http::Reply;

/// Records the owner, epoch and timing of replies, and detects violations.
#[derive(Default)]
pub struct EpochChecker {
    owners: BTreeMap<(u32, u64), String>,
    samples: BTreeMap<u32, Vec<EpochSample>>,
}

/// The timing and epoch of one reply from one shard.
#[derive(Clone, Copy, Debug)]
struct EpochSample {
    sent: Instant,
    answered: Instant,
    epoch: u64,
}

impl EpochChecker {
    /// Records a reply, unless it has no shard headers. Fails if another node has replied for the same shard
    /// and epoch.
    pub fn record(&mut self, reply: &Reply) -> Result<()> {
        let Some(stamp) = reply.owner_and_epoch() else { return Ok(()) };
        let first = self.owners.entry((stamp.shard, stamp.epoch)).or_insert_with(|| stamp.node.clone());
        ensure!(*first == stamp.node, "{first} has answered under the same epoch: {stamp:?}");
        let sample = EpochSample { sent: reply.sent, answered: reply.received, epoch: stamp.epoch };
        self.samples.entry(stamp.shard).or_default().push(sample);
        Ok(())
    }

    /// Adds the replies of another checker. Fails if the two disagree about an owner.
    pub fn merge(&mut self, other: Self) -> Result<()> {
        for ((shard, epoch), node) in other.owners {
            let first = self.owners.entry((shard, epoch)).or_insert_with(|| node.clone());
            ensure!(*first == node, "{first} and {node} both answered for shard {shard} under epoch {epoch}");
        }
        for (shard, samples) in other.samples {
            self.samples.entry(shard).or_default().extend(samples);
        }
        Ok(())
    }

    /// Returns the number of recorded replies.
    pub fn count(&self) -> usize {
        self.samples.values().map(Vec::len).sum()
    }

    /// Checks that no request was served under an older epoch than a reply that arrived before the request
    /// was sent.
    pub fn verify(&self) -> Result<()> {
        for (shard, samples) in &self.samples {
            let mut requests = samples.clone();
            requests.sort_by_key(|sample| sample.sent);
            let mut by_reply_time = samples.clone();
            by_reply_time.sort_by_key(|sample| sample.answered);
            let (mut answers, mut newest) = (by_reply_time.iter().peekable(), 0);
            for request in &requests {
                while let Some(answer) = answers.next_if(|answer| answer.answered < request.sent) {
                    newest = newest.max(answer.epoch);
                }
                ensure!(
                    request.epoch >= newest,
                    "shard {shard}: a request sent after a reply under epoch {newest} was answered under {}",
                    request.epoch
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ureq::http::{HeaderMap, HeaderValue};

    use super::*;

    fn reply(start: Instant, sent_ms: u64, answered_ms: u64, node: &str, epoch: u64) -> Reply {
        let mut headers = HeaderMap::new();
        let value = |text: &str| HeaderValue::from_str(text).unwrap();
        headers.insert("shardloom-node", value(node));
        headers.insert("shardloom-shard", value("7"));
        headers.insert("shardloom-epoch", value(&epoch.to_string()));
        let time_at = |ms| start + Duration::from_millis(ms);
        Reply { status: 200, headers, body: vec![], sent: time_at(sent_ms), received: time_at(answered_ms) }
    }

    #[test]
    fn detects_two_owners_in_one_epoch() {
        let (mut checker, start) = (EpochChecker::default(), Instant::now());
        checker.record(&reply(start, 0, 1, "a", 5)).unwrap();
        checker.record(&reply(start, 2, 3, "b", 6)).unwrap();
        assert!(checker.record(&reply(start, 4, 5, "b", 5)).is_err());
    }

    #[test]
    fn detects_stale_epoch_in_any_order() {
        let start = Instant::now();
        let (newer, stale_reply) = (reply(start, 0, 10, "b", 6), reply(start, 11, 12, "a", 5));
        for order in [[&newer, &stale_reply], [&stale_reply, &newer]] {
            let mut checker = EpochChecker::default();
            order.into_iter().for_each(|reply| checker.record(reply).unwrap());
            assert!(checker.verify().is_err());
        }
    }

    #[test]
    fn allows_older_epoch_when_concurrent() {
        let (mut checker, start) = (EpochChecker::default(), Instant::now());
        checker.record(&reply(start, 0, 10, "b", 6)).unwrap();
        checker.record(&reply(start, 9, 12, "a", 5)).unwrap();
        assert!(checker.verify().is_ok());
    }
}
