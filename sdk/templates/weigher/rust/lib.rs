//! Weighs each shard by its reads, writes and CPU time.

// `wit/load-report.wit` describes the fields of a `ShardReport`.
wit_bindgen::generate!({ world: "shard-weigher-v2" });

struct Weigher;

export!(Weigher);

impl Guest for Weigher {
    fn weigh_shards(shards: Vec<ShardReport>, config: Vec<(String, String)>) -> Result<Vec<u32>, String> {
        let setting = |name: &str| config.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
        let write_cost = setting("write-cost").unwrap_or("5").parse::<f64>().ok().filter(|cost| *cost >= 0.0);
        let write_cost = write_cost.ok_or("write-cost must be a number, and not negative")?;
        let ignore = setting("ignore");

        let cost = |reads: f64, writes: f64, cpu_ms: f64| reads + write_cost * writes + cpu_ms;
        let weight = |shard: &ShardReport| {
            let mut load = cost(shard.reads_per_second, shard.writes_per_second, shard.cpu_ms_per_second);
            if let Some(ignored) = shard.workloads.iter().find(|workload| Some(&*workload.name) == ignore) {
                load -= cost(ignored.reads_per_second, ignored.writes_per_second, ignored.cpu_ms_per_second);
            }
            // An idle shard weighs 1. The factor of 100 keeps many idle shards from masking the load.
            (1.0 + (100.0 * load).round()) as u32
        };
        Ok(shards.iter().map(weight).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::shardloom::shard::load_report::WorkloadReport;
    use super::*;

    /// Weighs an idle shard and a busy one.
    fn weigh(config: &[(&str, &str)]) -> Result<Vec<u32>, String> {
        let idle = ShardReport {
            shard: 0,
            reads_per_second: 0.0,
            writes_per_second: 0.0,
            cpu_ms_per_second: 0.0,
            state_bytes: 0,
            queue_depth: 0,
            weight: 1,
            workloads: Vec::new(),
        };
        let backfill = WorkloadReport {
            name: "backfill".to_owned(),
            reads_per_second: 0.0,
            writes_per_second: 8.0,
            cpu_ms_per_second: 0.0,
            state_bytes: 0,
        };
        let busy = ShardReport {
            shard: 1,
            reads_per_second: 100.0,
            writes_per_second: 10.0,
            cpu_ms_per_second: 20.0,
            workloads: vec![backfill],
            ..idle
        };
        let config = config.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        Weigher::weigh_shards(vec![idle, busy], config)
    }

    #[test]
    fn weighs_reads_writes_and_cpu_time() {
        assert_eq!(weigh(&[]), Ok(vec![1, 17001]));
        assert_eq!(weigh(&[("write-cost", "1")]), Ok(vec![1, 13001]));
    }

    #[test]
    fn leaves_out_the_ignored_workload() {
        assert_eq!(weigh(&[("ignore", "backfill")]), Ok(vec![1, 13001]));
    }

    #[test]
    fn rejects_an_invalid_write_cost() {
        assert!(weigh(&[("write-cost", "high")]).is_err());
    }
}
