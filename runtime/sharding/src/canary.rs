//! Chooses the shards that run a canary. The choice depends on the workload and version, and takes shards
//! from each owner in proportion to how many it owns.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, ShardId};
use crate::key::hash;
use crate::map::ShardMap;

/// Millionths in a percent.
const PER_PERCENT: f64 = 10_000.0;
const MILLION: u32 = 1_000_000;

/// A fraction of all shards, strictly between none and all. Its text form is a percentage: `5%`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CanaryShare {
    millionths: u32,
}

/// The text is not a valid canary percentage.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid canary percentage {text:?}: expected a percentage above 0 and below 100, such as 5% or 0.5%"
)]
pub struct ParseShareError {
    text: String,
}

impl CanaryShare {
    /// Returns this share of `shards`, rounded to the nearest integer. The result is at least 1, and less
    /// than `shards` if there are two or more.
    pub fn shard_count(self, shards: u32) -> u32 {
        let nearest =
            (u64::from(shards) * u64::from(self.millionths) + u64::from(MILLION / 2)) / u64::from(MILLION);
        let max = shards.saturating_sub(1).max(1);
        u32::try_from(nearest).unwrap_or(max).clamp(1, max)
    }
}

impl FromStr for CanaryShare {
    type Err = ParseShareError;

    fn from_str(text: &str) -> Result<CanaryShare, ParseShareError> {
        let parse_error = || ParseShareError { text: text.to_owned() };
        let number = text.strip_suffix('%').unwrap_or(text);
        let is_decimal = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        let percent: f64 = number.parse().ok().filter(|_| is_decimal).ok_or_else(parse_error)?;
        let millionths = (percent * PER_PERCENT).round();
        if millionths < 1.0 || millionths >= f64::from(MILLION) {
            return Err(parse_error());
        }
        Ok(CanaryShare { millionths: millionths as u32 })
    }
}

impl TryFrom<String> for CanaryShare {
    type Error = ParseShareError;

    fn try_from(text: String) -> Result<CanaryShare, ParseShareError> {
        text.parse()
    }
}

impl From<CanaryShare> for String {
    fn from(share: CanaryShare) -> String {
        share.to_string()
    }
}

impl fmt::Display for CanaryShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", f64::from(self.millionths) / PER_PERCENT)
    }
}

/// Returns the canary's share of the workload's `shards`, in ascending order. The result is deterministic in
/// the arguments.
pub fn choose(
    map: &ShardMap,
    shards: &[ShardId],
    share: CanaryShare,
    workload: &str,
    version: u64,
) -> Vec<ShardId> {
    let mut by_owner: BTreeMap<Option<NodeId>, Vec<(u64, ShardId)>> = BTreeMap::new();
    let mut hash_input = [workload.as_bytes(), &version.to_le_bytes()].concat();
    let prefix_len = hash_input.len();
    let canary_count = share.shard_count(shards.len() as u32) as usize;
    for &shard in shards {
        hash_input.truncate(prefix_len);
        hash_input.extend(shard.0.to_le_bytes());
        by_owner.entry(map.owner(shard)).or_default().push((hash(&hash_input), shard));
    }
    let mut order: Vec<(u64, u64, ShardId)> = Vec::with_capacity(map.shards().len());
    for shards in by_owner.values_mut() {
        shards.sort_unstable();
        let count = shards.len() as u64;
        for (rank, (shard_hash, shard)) in (0_u64..).zip(shards.iter()) {
            // The shard's relative rank in its owner's list, scaled to 2^32. Any prefix of the merged list
            // then takes the same share from each owner.
            order.push((((2 * rank + 1) << 31) / count, *shard_hash, *shard));
        }
    }
    order.sort_unstable();
    let mut canary_shards: Vec<ShardId> =
        order.into_iter().take(canary_count).map(|(_, _, shard)| shard).collect();
    canary_shards.sort_unstable();
    canary_shards
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DiskId, Epoch, Replica};

    fn choose(map: &ShardMap, share: CanaryShare, workload: &str, version: u64) -> Vec<ShardId> {
        super::choose(map, &Vec::from_iter(map.shards()), share, workload, version)
    }

    fn share(text: &str) -> CanaryShare {
        text.parse().unwrap()
    }

    /// Returns a map in which node 1 owns half of the shards, and nodes 2 and 3 a quarter each.
    fn map(shards: u32) -> ShardMap {
        let mut map = ShardMap::new(shards);
        for shard in 0..shards {
            let owner = NodeId([1, 2, 1, 3][shard as usize % 4]);
            let replica = Replica { node: owner, disk: DiskId(1) };
            map.assign(ShardId(shard), Epoch(1), Some(owner), &[replica]).unwrap();
        }
        map
    }

    #[test]
    fn share_round_trips_as_percentage() {
        for (text, formatted, of_1024) in
            [("5%", "5%", 51), ("5", "5%", 51), ("0.5%", "0.5%", 5), ("99.99%", "99.99%", 1023)]
        {
            assert_eq!(
                (share(text).to_string().as_str(), share(text).shard_count(1024)),
                (formatted, of_1024)
            );
        }
        for bad in ["", "%", "0%", "100%", "-5%", "5%%", "nan", "inf", "1e1", "0.00001%", "5 %"] {
            assert!(bad.parse::<CanaryShare>().is_err(), "{bad}");
        }
    }

    #[test]
    fn share_is_never_none_or_all() {
        assert_eq!(share("0.01%").shard_count(16), 1);
        assert_eq!(share("99%").shard_count(16), 15);
        assert_eq!((share("99%").shard_count(2), share("99%").shard_count(1)), (1, 1));
    }

    #[test]
    fn owners_contribute_proportionally() {
        let map = map(1024);
        let canary_shards = choose(&map, share("5%"), "w", 2);
        assert_eq!(canary_shards.len(), 51);
        assert!(canary_shards.is_sorted());
        let owned_by =
            |node| canary_shards.iter().filter(|shard| map.owner(**shard) == Some(NodeId(node))).count();
        assert!(
            (25..=26).contains(&owned_by(1))
                && (12..=13).contains(&owned_by(2))
                && (12..=13).contains(&owned_by(3))
        );
    }

    #[test]
    fn choice_depends_on_workload_and_version() {
        let map = map(1024);
        let choose_shards = |name, version| choose(&map, share("5%"), name, version);
        assert_eq!(choose_shards("w", 2), choose_shards("w", 2));
        assert_ne!(choose_shards("w", 2), choose_shards("w", 3));
        assert_ne!(choose_shards("w", 2), choose_shards("v", 2));
    }
}
