//! Formats the results of a run as JSON, or as tables and a histogram.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use super::load::{LoadModel, RoutingMode};
use super::nodes::NodePool;
use super::requests::WeightedMethod;
use super::stats::{CallStats, ModeStats};
use crate::table::{Align, Table};

/// The reported quantiles, with their names.
const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p999", 0.999)];
/// The maximum width of a histogram bar, in characters.
const BAR_MAX: u64 = 40;
/// The CPU usage of the generator's single thread above which the results may reflect the generator itself.
const SATURATION_THRESHOLD: f64 = 0.8;

/// A routing mode and its statistics.
pub(super) struct ModeResult {
    pub(super) routing_mode: RoutingMode,
    pub(super) stats: ModeStats,
}

/// The results of a whole run.
pub(super) struct BenchReport<'a> {
    pub(super) workload: &'a str,
    pub(super) load_model: LoadModel,
    pub(super) keys: u32,
    pub(super) zipf: Option<f64>,
    pub(super) seed: u64,
    pub(super) methods: &'a [WeightedMethod],
    pub(super) nodes: &'a NodePool,
    pub(super) mode_results: &'a [ModeResult],
    pub(super) warm_up: &'a CallStats,
    /// This process's CPU time per second of measurement.
    pub(super) cpu_usage: f64,
    pub(super) interrupted: bool,
}

impl BenchReport<'_> {
    pub(super) fn to_json(&self) -> Value {
        let (clients, per_second, outstanding) = match self.load_model {
            LoadModel::Closed { clients } => (Some(clients), None, None),
            LoadModel::Open { per_second, outstanding } => (None, Some(per_second), Some(outstanding)),
        };
        json!({
            "workload": self.workload,
            "loop": if clients.is_some() { "closed" } else { "open" },
            "clients": clients, "rate": per_second, "outstanding_max": outstanding,
            "keys": self.keys, "zipf": self.zipf, "seed": self.seed,
            "interrupted": self.interrupted,
            "generator_busy": rounded(self.cpu_usage),
            "warm_up": { "ok": self.warm_up.ok, "failed": self.warm_up.failed },
            "lanes": self.mode_results.iter().map(|mode_result| self.mode_json(mode_result)).collect::<Vec<_>>(),
        })
    }

    fn mode_json(&self, ModeResult { routing_mode, stats }: &ModeResult) -> Value {
        let nodes = non_empty(&stats.nodes).map(|(number, call_stats)| {
            let (id, http) = self.nodes.name(number);
            json!({ "node": id, "http": http, "ok": call_stats.ok, "failed": call_stats.failed,
                    "latency_us": latencies(&call_stats.latencies) })
        });
        let methods = non_empty(&stats.methods).filter_map(|(number, call_stats)| {
            let method = self.methods.get(number)?;
            Some(
                json!({ "method": method.name, "weight": method.weight, "ok": call_stats.ok, "failed": call_stats.failed,
                         "latency_us": latencies(&call_stats.latencies) }),
            )
        });
        let failures = stats.failures.iter().map(|((code, executed), failures)| {
            json!({ "code": code, "executed": executed, "calls": failures.calls, "detail": failures.detail })
        });
        let buckets = latency_buckets(&stats.all.latencies);
        let histogram =
            buckets.iter().map(|(upper_bound, calls)| json!({ "upto_us": upper_bound, "calls": calls }));
        json!({
            "through": mode_name(*routing_mode), "seconds": rounded(stats.duration.as_secs_f64()),
            "ok": stats.all.ok, "failed": stats.all.failed, "per_second": rounded(stats.per_second()),
            "direct": stats.direct, "late": stats.late, "not_started": stats.not_started,
            "latency_us": latencies(&stats.all.latencies),
            "nodes": nodes.collect::<Vec<_>>(), "methods": methods.collect::<Vec<_>>(),
            "failures": failures.collect::<Vec<_>>(), "histogram": histogram.collect::<Vec<_>>(),
        })
    }

    pub(super) fn to_text(&self) -> String {
        let mut text = self.title();
        let mut table = Table::new(&columns("THROUGH", "OK/S"));
        for ModeResult { routing_mode, stats } in self.mode_results {
            let per_second = format!("{:.1}", stats.per_second());
            table.row(cells(mode_name(*routing_mode).to_owned(), &stats.all, per_second));
        }
        text.push_str(&table.to_string());
        for mode_result in self.mode_results {
            text.push_str(&self.details(mode_result));
        }
        for warning in self.warnings() {
            text.push_str(&format!("\nwarning    {warning}\n"));
        }
        text
    }

    fn title(&self) -> String {
        let pattern = match self.load_model {
            LoadModel::Closed { clients } => format!("closed loop, {clients} client(s)"),
            LoadModel::Open { per_second, outstanding } => {
                format!("open loop, {per_second} calls/s, at most {outstanding} in flight")
            }
        };
        let distribution = self.zipf.map_or("uniform".to_owned(), |exponent| format!("zipf {exponent}"));
        let interrupted_suffix = if self.interrupted { "; interrupted" } else { "" };
        format!(
            "{}: {pattern}; {} key(s), {distribution}, seed {}; load generator used {:.0} % of one core{interrupted_suffix}\n\n",
            self.workload,
            self.keys,
            self.seed,
            self.cpu_usage * 100.0
        )
    }

    fn details(&self, ModeResult { routing_mode, stats }: &ModeResult) -> String {
        let routing_mode = mode_name(*routing_mode);
        let format_percent =
            |calls: u64, total: u64| format!("{:.1} %", 100.0 * calls as f64 / total.max(1) as f64);
        let completed_calls: u64 = stats.all.ok + stats.all.failed;
        let mut text = format!(
            "\nthrough {routing_mode}, by responding node; {} ran without forwarding\n",
            format_percent(stats.direct, completed_calls)
        );
        let mut table = Table::new(&columns("NODE", "HTTP"));
        for (number, call_stats) in non_empty(&stats.nodes) {
            let (id, http) = self.nodes.name(number);
            table.row(cells(id.map(|id| id.to_string()).unwrap_or_default(), call_stats, http.to_owned()));
        }
        text.push_str(&table.to_string());
        if stats.methods.len() > 1 {
            text.push_str(&format!("\nthrough {routing_mode}, by method\n"));
            let mut table = Table::new(&columns("METHOD", "WEIGHT"));
            for (number, call_stats) in non_empty(&stats.methods) {
                if let Some(method) = self.methods.get(number) {
                    table.row(cells(method.name.clone(), call_stats, method.weight.to_string()));
                }
            }
            text.push_str(&table.to_string());
        }
        if !stats.failures.is_empty() {
            text.push_str(&format!("\nthrough {routing_mode}, failed calls\n"));
            let left_column = |name| (name, Align::Left);
            let columns = [
                left_column("CODE"),
                left_column("EXECUTED"),
                ("CALLS", Align::Right),
                left_column("EXAMPLE"),
            ];
            let mut table = Table::new(&columns);
            for ((code, executed), failures) in &stats.failures {
                let calls = failures.calls.to_string();
                table.row([
                    crate::terms::bench_failure(code).to_owned(),
                    (*executed).to_owned(),
                    calls,
                    failures.detail.clone(),
                ]);
            }
            text.push_str(&table.to_string());
        }
        if stats.all.ok > 0 {
            text.push_str(&format!("\nthrough {routing_mode}, latency of successful calls\n"));
            text.push_str(&format_histogram(&stats.all.latencies));
        }
        text
    }

    /// Returns warnings about conditions that make the results misleading.
    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for ModeResult { routing_mode, stats } in self.mode_results {
            let routing_mode = mode_name(*routing_mode);
            if stats.not_started > 0 {
                warnings.push(format!(
                    "through {routing_mode}: {} calls did not start because the --outstanding limit was \
                     reached; the cluster cannot sustain this rate, so a longer run would show higher \
                     latencies",
                    stats.not_started
                ));
            }
            if stats.late > 0 {
                warnings.push(format!(
                    "through {routing_mode}: {} calls started more than 1 ms late; their latency includes \
                     the delay",
                    stats.late
                ));
            }
        }
        if self.cpu_usage > SATURATION_THRESHOLD {
            warnings.push(
                "the single-threaded load generator was nearly saturated and may be the bottleneck; run \
                 it on several machines"
                    .to_owned(),
            );
        }
        warnings
    }
}

/// Formats the progress line for the last second.
pub(super) fn format_progress(second: u64, phase: &str, recent: &CallStats) -> String {
    let ms = |quantile| ms(recent.latencies.value_at_quantile(quantile));
    format!(
        "{second:>4} s  {phase:<16} {:>8} ok {:>6} failed   p50 {:>8} ms   p99 {:>8} ms",
        recent.ok,
        recent.failed,
        ms(0.5),
        ms(0.99)
    )
}

pub(super) fn mode_name(routing_mode: RoutingMode) -> &'static str {
    match routing_mode {
        RoutingMode::All => "all",
        RoutingMode::One => "one",
        RoutingMode::Owner => "owner",
    }
}

fn non_empty(parts: &[CallStats]) -> impl Iterator<Item = (usize, &CallStats)> {
    parts.iter().enumerate().filter(|(_, call_stats)| call_stats.ok + call_stats.failed > 0)
}

/// Rounds to three decimal places, since more would be false precision.
fn rounded(number: f64) -> f64 {
    (number * 1_000.0).round() / 1_000.0
}

fn latencies(histogram: &Histogram<u64>) -> Value {
    if histogram.is_empty() {
        return Value::Null;
    }
    let mut value =
        json!({ "mean": rounded(histogram.mean()), "min": histogram.min(), "max": histogram.max() });
    for (name, quantile) in QUANTILES {
        value[name] = histogram.value_at_quantile(quantile).into();
    }
    value
}

fn columns(first: &'static str, second: &'static str) -> [(&'static str, Align); 9] {
    let right = |name| (name, Align::Right);
    [
        (first, Align::Left),
        right(second),
        right("OK"),
        right("FAILED"),
        right("P50 MS"),
        right("P90 MS"),
        right("P99 MS"),
        right("P99.9 MS"),
        right("MAX MS"),
    ]
}

fn cells(first: String, call_stats: &CallStats, second: String) -> [String; 9] {
    let format_latency = |us: u64| if call_stats.latencies.is_empty() { String::new() } else { ms(us) };
    let [p50, p90, p99, p999] =
        QUANTILES.map(|(_, quantile)| format_latency(call_stats.latencies.value_at_quantile(quantile)));
    let (ok, failed_count, max) = (
        call_stats.ok.to_string(),
        call_stats.failed.to_string(),
        format_latency(call_stats.latencies.max()),
    );
    [first, second, ok, failed_count, p50, p90, p99, p999, max]
}

fn ms(us: u64) -> String {
    format!("{:.2}", Duration::from_micros(us).as_secs_f64() * 1_000.0)
}

/// Groups latencies into buckets with upper bounds 1, 2, 5, 10, 20, 50 and so on. Trims empty buckets from
/// both ends.
fn latency_buckets(histogram: &Histogram<u64>) -> Vec<(u64, u64)> {
    let mut buckets: Vec<(u64, u64)> = (0..)
        .map(|number: u32| [1, 2, 5][number as usize % 3] * 10_u64.pow(number / 3))
        .take_while(|upper_bound| *upper_bound / 5 < histogram.high())
        .map(|upper_bound| (upper_bound, 0))
        .collect();
    for value in histogram.iter_recorded() {
        let index = buckets.partition_point(|(upper_bound, _)| *upper_bound < value.value_iterated_to());
        let index = index.min(buckets.len().saturating_sub(1));
        if let Some((_, calls)) = buckets.get_mut(index) {
            *calls += value.count_since_last_iteration();
        }
    }
    let has_calls = |(_, calls): &(u64, u64)| *calls > 0;
    let first = buckets.iter().position(has_calls).unwrap_or_default();
    let last = buckets.iter().rposition(has_calls).map_or(first, |last| last + 1);
    buckets.get(first..last).unwrap_or_default().to_vec()
}

/// Formats a histogram with one bar per bucket.
fn format_histogram(latencies: &Histogram<u64>) -> String {
    let buckets = latency_buckets(latencies);
    let max_calls = buckets.iter().map(|(_, calls)| *calls).max().unwrap_or_default().max(1);
    let total = latencies.len().max(1) as f64;
    let mut text = String::new();
    let mut sum = 0;
    for (upper_bound, calls) in buckets {
        sum += calls;
        // Every non-empty bucket gets a visible bar.
        let length = (calls * BAR_MAX / max_calls).max(u64::from(calls > 0));
        let bar: String = (0..length).map(|_| '#').collect();
        let (percent, sum) = (100.0 * calls as f64 / total, 100.0 * sum as f64 / total);
        text.push_str(&format!(
            "  up to {:>10} ms  {bar:<40}  {calls:>9}  {percent:>6.2} %  {sum:>6.2} %\n",
            ms(upper_bound)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::calls::bench::response::CallFailure;
    use crate::commands::calls::bench::stats::CallRecord;

    fn stats_from(us: &[u64]) -> CallStats {
        let mut call_stats = CallStats::default();
        us.iter().for_each(|us| call_stats.record(Some(Duration::from_micros(*us))));
        call_stats
    }

    fn with_report<T>(mode_results: &[ModeResult], inspect: impl FnOnce(&BenchReport<'_>) -> T) -> T {
        let nodes =
            NodePool::new(&[(None, "127.0.0.1:1".into()), (None, "127.0.0.1:2".into())], None).unwrap();
        let methods = ["add", "get"].map(|name| WeightedMethod { name: name.into(), weight: 1 });
        inspect(&BenchReport {
            workload: "counter",
            load_model: LoadModel::Open { per_second: 500.0, outstanding: 64 },
            keys: 10,
            zipf: None,
            seed: 7,
            methods: &methods,
            nodes: &nodes,
            mode_results,
            warm_up: &CallStats::default(),
            cpu_usage: 0.1,
            interrupted: false,
        })
    }

    fn mode_result() -> ModeResult {
        let mut stats =
            ModeStats { duration: Duration::from_secs(2), not_started: 5, ..ModeStats::default() };
        for (number, us) in [900, 1_500, 1_600, 70_000].into_iter().enumerate() {
            let outcome = Ok(Duration::from_micros(us));
            stats.record(CallRecord {
                node: 1,
                method: number % 2,
                outcome,
                direct: number == 0,
                late: false,
            });
        }
        let outcome = Err(CallFailure::client_side("overloaded", "no", "later"));
        stats.record(CallRecord { node: 0, method: 0, outcome, direct: false, late: true });
        ModeResult { routing_mode: RoutingMode::Owner, stats }
    }

    #[test]
    fn histogram_counts_once_and_trims_ends() {
        let call_stats = stats_from(&[900, 1_000, 1_001, 1_500, 2_000, 70_000]);
        assert_eq!(
            latency_buckets(&call_stats.latencies),
            [(1_000, 2), (2_000, 3), (5_000, 0), (10_000, 0), (20_000, 0), (50_000, 0), (100_000, 1)]
        );
        let text = format_histogram(&call_stats.latencies);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 7);
        assert!(lines[1].contains(&"#".repeat(40)) && lines[1].contains("50.00 %"), "{text}");
        assert!(
            !lines[2].contains('#') && lines[6].contains('#') && lines[6].ends_with("100.00 %"),
            "{text}"
        );
        assert_eq!(format_histogram(&CallStats::default().latencies), "");
    }

    #[test]
    fn maximum_latency_has_bucket() {
        let mut call_stats = CallStats::default();
        call_stats.record(Some(Duration::MAX));
        assert_eq!(latency_buckets(&call_stats.latencies).iter().map(|(_, calls)| calls).sum::<u64>(), 1);
    }

    #[test]
    fn json_accounts_for_every_call() {
        let value = with_report(&[mode_result()], |report| report.to_json());
        assert_eq!(
            (&value["loop"], &value["rate"], &value["clients"]),
            (&"open".into(), &500.0.into(), &Value::Null)
        );
        let mode_result = &value["lanes"][0];
        assert_eq!(
            (mode_result["ok"].as_u64(), mode_result["failed"].as_u64(), mode_result["direct"].as_u64()),
            (Some(4), Some(1), Some(1))
        );
        assert_eq!(
            (mode_result["per_second"].as_f64(), mode_result["not_started"].as_u64()),
            (Some(2.0), Some(5))
        );
        assert_eq!(mode_result["nodes"][1]["http"], "127.0.0.1:2");
        assert_eq!(mode_result["nodes"][0]["latency_us"], Value::Null);
        assert_eq!(mode_result["methods"].as_array().map(Vec::len), Some(2));
        assert_eq!(mode_result["failures"][0]["executed"], "no");
        assert_eq!(mode_result["latency_us"]["min"], 900);
        let sum: u64 = mode_result["histogram"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|step| step["calls"].as_u64())
            .sum();
        assert_eq!(sum, 4);
    }

    #[test]
    fn text_reports_failed_and_missed_calls() {
        let text = with_report(&[mode_result()], |report| report.to_text());
        for expected in [
            "OK/S",
            "127.0.0.1:2",
            "overloaded",
            "later",
            "20.0 % ran without forwarding",
            "5 calls did not start",
            "1 ms late",
            "seed 7",
        ] {
            assert!(text.contains(expected), "{expected} is not in\n{text}");
        }
    }
}
