//! The chain of Durable Objects that await a call. Each is a request header, which no client can set.

use shardloom_protocol::call::Executed;
use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;

use crate::problem::{Code, Problem};

/// The header of one caller: its shard, its epoch and its key, separated by spaces. The outermost is first.
const HEADER: &str = "shardloom-awaited-by";
/// The maximum number of objects that await one call, each of which holds an instance. Cloudflare also allows
/// 32 invocations per request.
const CALLERS_MAX: usize = 32;

/// An object whose running event awaits a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitingCaller<'a> {
    pub shard: ShardEpoch,
    pub key: &'a str,
}

impl WaitingCaller<'_> {
    fn parse(value: &str) -> Option<WaitingCaller<'_>> {
        let mut fields = value.splitn(3, ' ');
        let (shard, epoch) = (ShardId(fields.next()?.parse().ok()?), Epoch(fields.next()?.parse().ok()?));
        Some(WaitingCaller { shard: ShardEpoch { shard, epoch }, key: fields.next()? })
    }

    fn to_header(self) -> (String, String) {
        (HEADER.to_owned(), format!("{} {} {}", self.shard.shard.0, self.shard.epoch.0, self.key))
    }
}

/// Returns the objects that await the request with these headers.
pub fn callers(headers: &[(String, String)]) -> impl Iterator<Item = WaitingCaller<'_>> {
    headers.iter().filter(|(name, _)| name == HEADER).filter_map(|(_, value)| WaitingCaller::parse(value))
}

/// Returns the chain's headers for a call to `target`, which `caller` makes in the request with `headers`.
/// Fails if the call could never start, or if the chain is too long.
pub fn extend(
    headers: &[(String, String)],
    caller: WaitingCaller<'_>,
    target: &str,
) -> Result<Vec<(String, String)>, Problem> {
    let mut chain: Vec<_> = callers(headers).collect();
    chain.push(caller);
    if let Some(start) = chain.iter().position(|waiting| waiting.key == target) {
        let keys: Vec<_> = chain[start..].iter().map(|waiting| waiting.key).collect();
        return Err(cycle_problem("the calls form a cycle", &keys).executed(Executed::No));
    }
    if chain.len() > CALLERS_MAX {
        let detail = format!("calls between objects are nested more than {CALLERS_MAX} deep");
        return Err(Problem::new(Code::Conflict, detail).executed(Executed::No));
    }
    Ok(chain.into_iter().map(WaitingCaller::to_header).collect())
}

/// Returns the error for objects of which each awaits the next, and the last awaits the first.
pub fn cycle_problem(summary: &str, keys: &[&str]) -> Problem {
    let path = [keys, &keys[..1]].concat().join(" -> ");
    let advice =
        "An object runs one event at a time, so return a value or set an alarm instead of calling back";
    Problem::new(Code::Conflict, format!("{summary}: {path}. {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(key: &str) -> WaitingCaller<'_> {
        WaitingCaller { shard: ShardEpoch { shard: ShardId(3), epoch: Epoch(9) }, key }
    }

    #[test]
    fn names_only_the_objects_of_a_cycle() {
        let to_b = extend(&[], caller("a"), "b b").unwrap();
        let to_c = extend(&to_b, caller("b b"), "c").unwrap();
        assert_eq!(Vec::from_iter(callers(&to_c)), [caller("a"), caller("b b")]);
        let problem = extend(&to_c, caller("c"), "b b").unwrap_err();
        assert!(problem.detail.contains(": b b -> c -> b b."), "{}", problem.detail);
        assert!(extend(&[], caller("a"), "a").unwrap_err().detail.contains(": a -> a."));
    }

    #[test]
    fn limits_the_depth() {
        let mut headers = Vec::new();
        for depth in 0..CALLERS_MAX {
            headers = extend(&headers, caller(&depth.to_string()), "next").unwrap();
        }
        assert!(extend(&headers, caller("last"), "next").unwrap_err().detail.contains("nested"));
    }
}
