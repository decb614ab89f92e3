//! Reports the load of this node's shards and gateways, for weighers and operators.

use std::collections::BTreeMap;

use shardloom_protocol::load::{
    KeyReport, LoadSummary, ShardReport, ShardSize, SummaryRequest, WorkloadReport,
};
use shardloom_protocol::peer::ShardLoad;
use shardloom_sharding::ids::ShardId;

use super::records::loads::LoadCounter;
use super::slots::ShardSlots;
use crate::cluster::ClusterClient;
use crate::view::View;

/// Reads the load counters and state sizes of this node's shards.
pub struct LoadReporter<'a> {
    pub cluster: &'a ClusterClient,
    pub slots: Option<&'a ShardSlots>,
    pub gateways: &'a LoadCounter,
    pub view: &'a View,
}

impl LoadReporter<'_> {
    /// Returns the totals of each shard, in the format of level 1.
    pub fn loads(&self) -> Vec<ShardLoad> {
        let load = |report: ShardReport| ShardLoad {
            shard: report.shard,
            calls_per_second: report.rates.calls_per_second(),
            busy_ms_per_second: report.rates.cpu_ms_per_second,
            queue_depth: report.queue_depth,
            state_bytes: report.state_bytes,
        };
        self.reports(0).into_iter().map(load).collect()
    }

    /// Returns a report for each shard, with at most `workloads_max` workloads.
    pub fn reports(&self, workloads_max: usize) -> Vec<ShardReport> {
        let report = |shard| {
            let mut report = self.report(shard);
            keep_largest(&mut report.workloads, workloads_max);
            report
        };
        self.owned_shards().map(report).collect()
    }

    pub fn summary(&self, request: &SummaryRequest) -> LoadSummary {
        let is_selected = |name: &str| request.workload.as_deref().is_none_or(|workload| workload == name);
        let (mut workloads, mut shards, mut keys) = (BTreeMap::new(), Vec::new(), Vec::new());
        for shard in self.owned_shards().filter(|shard| request.shard.is_none_or(|only| only == *shard)) {
            let mut report = self.report(shard);
            let mut parts = std::mem::take(&mut report.workloads);
            if request.workload.is_some() {
                parts.retain(|part| is_selected(&part.name));
                report.rates = parts.iter().map(|part| part.rates).sum();
                report.state_bytes = parts.iter().map(|part| part.state_bytes).sum();
            }
            for part in parts {
                let size = ShardSize { shard, bytes: part.state_bytes };
                add_workload(&mut workloads, part, size);
            }
            if report.rates.cost() > 0.0 {
                shards.push(report);
            }
            if let Some(counter) = self.counter(shard).filter(|_| request.keys_max > 0) {
                keys.extend(counter.keys(shard).into_iter().filter(|key| is_selected(&key.workload)));
                if keys.len() > 2 * request.keys_max as usize {
                    keep_busiest_keys(&mut keys, request.keys_max);
                }
            }
        }
        for (name, rates) in self.gateways.workloads() {
            if request.shard.is_none() && is_selected(&name) {
                let no_state = ShardSize { shard: ShardId(0), bytes: 0 };
                add_workload(&mut workloads, WorkloadReport { name, rates, state_bytes: 0 }, no_state);
            }
        }
        keep_busiest_shards(&mut shards, request.shards_max);
        keep_busiest_keys(&mut keys, request.keys_max);
        LoadSummary { workloads: workloads.into_values().collect(), shards, keys }
    }

    fn owned_shards(&self) -> impl Iterator<Item = ShardId> {
        let view = self.view;
        view.map.shards().filter(move |shard| view.map.owner(*shard) == Some(view.this_node))
    }

    fn counter(&self, shard: ShardId) -> Option<&LoadCounter> {
        Some(&self.slots?.slot(shard)?.load)
    }

    fn report(&self, shard: ShardId) -> ShardReport {
        let (counter, state) = (self.counter(shard), self.cluster.state(shard, self.view.map.epoch(shard)));
        let mut rates = counter.map(LoadCounter::workloads).unwrap_or_default();
        for name in state.iter().flat_map(|state| state.namespaces()) {
            rates.entry(name).or_default();
        }
        let workload = |(name, rates): (String, _)| WorkloadReport {
            state_bytes: state.as_ref().map_or(0, |state| state.bytes(&name)),
            name,
            rates,
        };
        let workloads: Vec<WorkloadReport> = rates.into_iter().map(workload).collect();
        ShardReport {
            shard,
            rates: workloads.iter().map(|workload| workload.rates).sum(),
            queue_depth: counter.map_or(0, LoadCounter::queue_depth),
            state_bytes: state.as_ref().map_or(0, |state| state.total_bytes()),
            workloads,
        }
    }
}

/// Adds a part of a workload's load to its total, and tracks its fullest shard.
pub fn add_workload(
    totals: &mut BTreeMap<String, (WorkloadReport, ShardSize)>,
    part: WorkloadReport,
    size: ShardSize,
) {
    let Some((total, fullest)) = totals.get_mut(&part.name) else {
        totals.insert(part.name.clone(), (part, size));
        return;
    };
    total.rates = total.rates + part.rates;
    total.state_bytes += part.state_bytes;
    if size.bytes > fullest.bytes {
        *fullest = size;
    }
}

pub fn keep_busiest_shards(shards: &mut Vec<ShardReport>, count: u32) {
    shards.sort_by(|a, b| b.rates.cost().total_cmp(&a.rates.cost()));
    shards.truncate(count as usize);
}

pub fn keep_busiest_keys(keys: &mut Vec<KeyReport>, count: u32) {
    keys.sort_by(|a, b| b.rates.cost().total_cmp(&a.rates.cost()));
    keys.truncate(count as usize);
}

/// Keeps the workloads with the largest share of the shard's load or state, sorted by name.
fn keep_largest(workloads: &mut Vec<WorkloadReport>, count: usize) {
    if workloads.len() <= count {
        return;
    }
    let cost = workloads.iter().map(|workload| workload.rates.cost()).sum::<f64>().max(f64::MIN_POSITIVE);
    let bytes = workloads.iter().map(|workload| workload.state_bytes).sum::<u64>().max(1) as f64;
    let share = |part: &WorkloadReport| (part.rates.cost() / cost).max(part.state_bytes as f64 / bytes);
    workloads.sort_by(|a, b| share(b).total_cmp(&share(a)));
    workloads.truncate(count);
    workloads.sort_by(|a, b| a.name.cmp(&b.name));
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::load::LoadRates;

    use super::*;

    #[test]
    fn keeps_busy_and_large_workloads() {
        let workload = |name: &str, cpu_ms_per_second, state_bytes| WorkloadReport {
            name: name.into(),
            rates: LoadRates { cpu_ms_per_second, ..LoadRates::default() },
            state_bytes,
        };
        let mut workloads =
            vec![workload("archive", 0.0, 900), workload("blog", 1.0, 90), workload("chat", 9.0, 0)];
        keep_largest(&mut workloads, 2);
        assert_eq!(workloads, [workload("archive", 0.0, 900), workload("chat", 9.0, 0)]);
    }
}
