//! Streamed bodies of any size, through any node. No node buffers them in full.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// Three times the size limit of a buffered request or response.
const LARGE_BYTES: usize = 24 << 20;

/// The status, redirect count and body that curl reports.
struct CurlResponse {
    status: u16,
    redirects: u32,
    body: Vec<u8>,
}

impl CurlResponse {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Sends a request with curl, which follows redirects.
fn curl(cluster: &Cluster, ingress: usize, path: &str, args: &[&str]) -> Result<CurlResponse> {
    let out = cluster.directory().join("answer");
    let _ = fs::remove_file(&out);
    let mut curl = Command::new("curl");
    curl.args([
        "-sS",
        "-L",
        "--max-time",
        "60",
        "-H",
        "x-key: one",
        "-w",
        "%{http_code} %{num_redirects}",
        "-o",
    ]);
    curl.arg(&out).args(args).arg(cluster.url(ingress, path));
    let output = curl.output().context("cannot start `curl`")?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{curl:?}: {stdout} {}", String::from_utf8_lossy(&output.stderr));
    let (status, redirects) =
        stdout.split_once(' ').context("curl did not print the status and the redirect count")?;
    let body = if out.exists() { fs::read(&out)? } else { Vec::new() };
    Ok(CurlResponse { status: status.parse()?, redirects: redirects.parse()?, body })
}

/// Writes a large file with no repeating content, and returns its bytes.
fn write_large_file(path: &Path) -> Result<Vec<u8>> {
    let numbers = (0_u64..).map(|number| number.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let bytes: Vec<u8> = numbers.flat_map(u64::to_le_bytes).take(LARGE_BYTES).collect();
    fs::write(path, &bytes)?;
    Ok(bytes)
}

#[test]
fn large_bodies_stream_through_any_node() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("web-stream", "files", &["--key-from", "header:x-key", "--stream"])?;
        cluster.deploy("foreign-wstd", "server", &["--key-from", "header:x-key", "--stream"])?;
        cluster.deploy("web-stream", "whole", &["--key-from", "header:x-key"])?;
        let file = cluster.directory().join("large");
        let bytes = write_large_file(&file)?;
        let file = file.display().to_string();
        let upload = ["-T", file.as_str(), "-X", "POST"];

        for entry_node in 0..cluster.size() {
            let response = curl(cluster, entry_node, "/w/files/echo", &upload)?;
            ensure!(
                response.status == 200 && response.body == bytes,
                "{}: {} bytes",
                response.status,
                response.body.len()
            );
            ensure!(response.redirects == 0, "the node redirected instead of forwarding the body");
            let response = curl(cluster, entry_node, "/w/server/echo", &upload)?;
            ensure!(
                response.status == 200 && response.body == bytes,
                "{}: {} bytes",
                response.status,
                response.body.len()
            );
            let response = curl(cluster, entry_node, "/w/server/stream-body", &[])?;
            ensure!(response.text().lines().count() == 5, "{}", response.text());
            let response = curl(cluster, entry_node, &format!("/w/files/bytes?{LARGE_BYTES}"), &[])?;
            ensure!((response.status, response.body.len()) == (200, LARGE_BYTES), "{}", response.body.len());
            let response = curl(cluster, entry_node, "/w/whole/echo", &upload)?;
            ensure!(response.status == 413, "an oversized buffered body got status {}", response.status);
        }
        let listing = cluster.cli(&["workloads"])?;
        ensure!(listing.contains("header:x-key, stream"), "{listing}");
        Ok(())
    });
}

#[test]
fn writes_rejected_after_response_headers() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("web-stream", "files", &["--key-from", "header:x-key", "--stream"])?;
        let file = cluster.directory().join("large");
        let bytes = write_large_file(&file)?;
        let file = file.display().to_string();
        for entry_node in 0..cluster.size() {
            let response = curl(cluster, entry_node, "/w/files/count", &["-T", &file, "-X", "POST"])?;
            ensure!(
                (response.status, response.text()) == (200, bytes.len().to_string()),
                "{}",
                response.text()
            );
            let response = curl(cluster, entry_node, "/w/files/late", &[])?;
            let text = response.text();
            ensure!(
                text.contains("refused") && text.contains("response headers were sent"),
                "{}",
                text.trim()
            );
            let response = curl(cluster, entry_node, "/w/files/kept", &[])?;
            ensure!(response.text() == format!("count={LARGE_BYTES}\nearly=kept\n"), "{}", response.text());
        }
        let owner = cluster.request(0, "GET", "/w/files/kept").header("x-key", "one").send()?;
        ensure!(owner.status == 200, "{owner:?}");
        let rejected = cluster
            .request(0, "POST", "/w/files/count")
            .header("x-key", "one")
            .header("idempotency-key", "1");
        let rejected = rejected.body("x").send()?;
        ensure!((rejected.status, rejected.code().as_str()) == (400, "bad-request"), "{rejected:?}");
        ensure!(rejected.text().contains("omit idempotency-key"), "{rejected:?}");
        Ok(())
    });
}
