//! WebSocket conformance, tested mostly with the third-party Autobahn suite.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use shardloom_harness::ClusterOptions;
use shardloom_harness::capability::Capability;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::http::call_path;
use shardloom_harness::live::socket::Socket;

/// Groups 12 and 13 test compression, which a node does not offer.
const GROUPS: [&str; 9] = ["1.*", "2.*", "3.*", "4.*", "5.*", "6.*", "7.*", "9.*", "10.*"];
/// The cases that send 16 MiB, which is above the highest `event_bytes`.
const TOO_LARGE: [&str; 2] = ["9.1.6", "9.2.6"];
/// The remaining cases.
const CASE_COUNT: usize = 299;

#[test]
fn passes_autobahn() {
    if !Capability::all_available(&[Capability::Autobahn]) {
        return;
    }
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("live", "live", &["--state-scope", "object", "--limit", "event_bytes=8388608"])?;
        let url = format!("ws://{}/v1/call/live/a?method=echo", cluster.node(0).addresses.http);
        let servers = [json!({ "agent": "node", "url": url })];
        let spec =
            json!({ "outdir": "report", "servers": servers, "cases": GROUPS, "exclude-cases": TOO_LARGE });
        fs::write(cluster.directory().join("fuzzingclient.json"), spec.to_string())?;
        let mut suite = Command::new("wstest");
        let output = suite.args(["--mode", "fuzzingclient"]).current_dir(cluster.directory()).output()?;
        let report = fs::read(cluster.directory().join("report/index.json"))
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
        let cases: BTreeMap<String, Value> =
            serde_json::from_value(serde_json::from_slice::<Value>(&report)?["node"].take())?;
        // The RFC leaves the outcome of an informational case open.
        let passes = |verdict: &Value| verdict == "OK" || verdict == "INFORMATIONAL";
        let failures: Vec<_> = cases
            .iter()
            .filter(|(_, case)| !passes(&case["behavior"]) || !passes(&case["behaviorClose"]))
            .collect();
        ensure!(failures.is_empty(), "{failures:?}");
        ensure!(cases.len() == CASE_COUNT, "{} cases ran", cases.len());
        Ok(())
    });
}

/// Autobahn's cases 5.19 and 5.20 expect this order, but try it only once each.
#[test]
fn reply_never_overtakes_an_earlier_pong() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("live", "live", &["--state-scope", "object"])?;
        let path = call_path("live", "a", "echo");
        let mut socket = Socket::open_path(cluster.node(0).addresses.http, &path, ("x-topics", "none"))?;
        for pings in (1..=5).cycle().take(2_000) {
            let pongs = socket.count_pongs_before_reply(pings, "hello")?;
            ensure!(pongs == pings, "the reply arrived after {pongs} of {pings} pongs");
        }
        Ok(())
    });
}
