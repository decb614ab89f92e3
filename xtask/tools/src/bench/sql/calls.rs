//! Calls per second to one object. All systems sync each write to the same disk before they acknowledge it.
//! They alternate for each case, so background noise affects them equally.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::sql::GUEST;

use super::SqlBench;
use super::native::NativeDatabase;
use super::schema::Operation;
use super::server::{KEY, encode_step, fill_table, run_step, start_cluster};
use super::workerd::Workerd;
use crate::bench::closed_loop;
use crate::bench::connection::{Connection, encode_call};
use crate::bench::samples::Rounds;

const SHARDLOOM: &str = "shardloom";
/// The default `changes` limit.
const ROWS_PER_CALL: usize = 1_000;
/// All reads come first, because inserts would grow each system's table at a different rate.
const PHASES: [&[Operation]; 2] = [
    &[Operation::KeyValueRead, Operation::PointSelect, Operation::Top20],
    &[Operation::KeyValueWrite, Operation::Insert],
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Case {
    clients: usize,
    operation: Operation,
    system: &'static str,
}

pub(super) fn run(bench: &SqlBench) -> Result<()> {
    let (cluster, workerd) = (start_cluster(1)?, Workerd::start()?);
    let mut servers = vec![(SHARDLOOM, cluster.node(0).addresses.http)];
    servers.extend(workerd.as_ref().map(|workerd| ("workerd", workerd.address)));
    servers.iter().try_for_each(|(_, address)| fill_table(*address, bench.rows))?;
    fill_key_value_rows(cluster.node(0).addresses.http, bench.rows)?;
    let native = NativeDatabase::create(bench.rows)?;

    let mut results = BTreeMap::<Case, Rounds>::new();
    for operation in PHASES.into_iter().flat_map(|phase| phase.repeat(bench.rounds)) {
        for &clients in &bench.clients {
            for &(system, address) in
                servers.iter().filter(|server| operation.is_sql() || server.0 == SHARDLOOM)
            {
                let case = Case { clients, operation, system };
                let latencies =
                    measure(bench, case, address).with_context(|| format!("{system}, {operation:?}"))?;
                results.entry(case).or_default().add(latencies, bench.seconds);
            }
        }
        if operation.is_sql() {
            let latencies = native.measure(&operation.steps(bench.rows, 0), bench.seconds)?;
            results
                .entry(Case { clients: 1, operation, system: "native" })
                .or_default()
                .add(latencies, bench.seconds);
        }
    }

    println!(
        "One object with {} rows and one replica. Native SQLite runs in its client's process.",
        bench.rows
    );
    for (case, rounds) in &results {
        let ratio = |other: Case| results.get(&other).map(|other| other.rate() / rounds.rate());
        let comparison = match (case.system, case.operation) {
            (SHARDLOOM, Operation::PointSelect) => {
                ratio(Case { operation: Operation::KeyValueRead, ..*case })
                    .map(|ratio| format!("takes {ratio:.2} times as long as a key-value read"))
            }
            (SHARDLOOM, _) => None,
            _ => ratio(Case { system: SHARDLOOM, ..*case })
                .map(|ratio| format!("{SHARDLOOM} has {ratio:.2} times this rate")),
        };
        let comparison = comparison.unwrap_or_default();
        println!(
            "{:>3} clients  {:<15} {:<9} {:>7.0} /s   p50 {:>7.3} ms   p99 {:>7.3} ms   {comparison}",
            case.clients,
            case.operation.name(),
            case.system,
            rounds.rate(),
            rounds.latencies.quantile_ms(0.5),
            rounds.latencies.quantile_ms(0.99),
        );
    }
    Ok(())
}

fn fill_key_value_rows(address: SocketAddr, rows: u64) -> Result<()> {
    let mut connection = Connection::open(address)?;
    (1..=rows).step_by(ROWS_PER_CALL).try_for_each(|first| {
        let steps: Value =
            (first..=rows).take(ROWS_PER_CALL).map(|id| Operation::KeyValueWrite.step(id)).collect();
        connection.exchange(&encode_call(GUEST, KEY, "run", &steps.to_string()))
    })
}

fn measure(bench: &SqlBench, case: Case, address: SocketAddr) -> Result<Vec<Duration>> {
    let Case { clients, operation, .. } = case;
    let client = |number| {
        let (mut connection, steps) = (Connection::open(address)?, operation.steps(bench.rows, number));
        let result = run_step(&mut connection, KEY, operation.method(), &steps[0])?;
        ensure!(operation.is_expected(&result), "unexpected result: {result}");
        let requests: Vec<Vec<u8>> =
            steps.iter().map(|step| encode_step(KEY, operation.method(), step)).collect();
        Ok((connection, requests))
    };
    closed_loop::run(
        (0..clients).map(client).collect::<Result<Vec<_>>>()?,
        |(connection, requests), sequence| connection.exchange(&requests[sequence % requests.len()]),
        Duration::from_secs(bench.seconds),
        || Ok(()),
    )
}
