//! HTTP/2 conformance, tested with the third-party suite h2spec.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::capability::Capability;
use shardloom_harness::cluster::with_cluster;

/// Tests that h2spec fails although the node is correct. A node also serves HTTP/1.1 on the same port, so a
/// client without the HTTP/2 preface gets an HTTP/1.1 response before the connection closes. RFC 9113,
/// section 3.4, allows omitting the GOAWAY in that case.
const EXPECTED_FAILURES: [&str; 1] = ["Sends invalid connection preface"];

#[test]
fn passes_h2spec() {
    if !Capability::all_available(&[Capability::H2spec]) {
        return;
    }
    with_cluster(ClusterOptions::new(1), |cluster| {
        cluster.deploy("web-faulty", "site", &["--key-from", "path:1"])?;
        let address = cluster.node(0).addresses.http;
        let mut suite = Command::new("h2spec");
        suite.args(["--strict", "-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
        let output = suite.args(["-P", "/w/site/seen"]).output().context("cannot run `h2spec`")?;
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        let (_, end) = report.split_once("Failures:").with_context(|| report.clone())?;
        let failures: Vec<&str> = end.lines().filter(|line| line.contains('×')).collect();
        let is_unexpected = |line: &&&str| !EXPECTED_FAILURES.iter().any(|expected| line.ends_with(expected));
        ensure!(failures.iter().filter(is_unexpected).count() == 0, "{end}");
        ensure!(report.contains("147 tests"), "not all tests of the suite ran: {end}");
        Result::Ok(())
    });
}
