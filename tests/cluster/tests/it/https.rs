//! HTTPS with an operator's certificate, which is replaced while the node is running.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::{ClusterOptions, until};

use crate::cli_feedback::non_loopback_address;

/// The hostname in the certificates.
const HOST: &str = "shardloom.test";
/// Timeout for a node to start, or to detect a changed file.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// A self-signed certificate and its key.
struct CertificatePair {
    certificate: &'static str,
    key: &'static str,
}

/// Both pairs are valid for a hundred years, and were generated once with `openssl req -x509 -newkey ec
/// -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 36500 -subj /CN=shardloom.test -addext
/// subjectAltName=DNS:shardloom.test`.
const FIRST: CertificatePair =
    CertificatePair { certificate: include_str!("https/first.crt"), key: include_str!("https/first.key") };
const SECOND: CertificatePair =
    CertificatePair { certificate: include_str!("https/second.crt"), key: include_str!("https/second.key") };

/// The certificate and key files that are passed to a node.
struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
}

impl CertificateFiles {
    fn new(directory: &Path) -> CertificateFiles {
        CertificateFiles { certificate: directory.join("server.crt"), key: directory.join("server.key") }
    }

    fn write(&self, pair: &CertificatePair) -> Result<()> {
        fs::write(&self.certificate, pair.certificate)?;
        Ok(fs::write(&self.key, pair.key)?)
    }

    fn flags(&self) -> [String; 4] {
        let path = |path: &Path| path.display().to_string();
        ["--http-cert".into(), path(&self.certificate), "--http-key".into(), path(&self.key)]
    }
}

/// Requests the node's `/healthz`, trusting only this certificate.
fn check_health(cluster: &Cluster, node: usize, trusted_pair: &CertificatePair) -> Result<()> {
    let file = cluster.directory().join("trusted.crt");
    fs::write(&file, trusted_pair.certificate)?;
    let address = cluster.node(node).addresses.http;
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--max-time", "10", "--fail", "--cacert"]).arg(file);
    curl.args(["--connect-to", &format!("{HOST}:{}:{address}", address.port())]);
    curl.arg(format!("https://{HOST}:{}/healthz", address.port()));
    let output = curl.output().context("cannot start `curl`")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn reloads_replaced_certificate() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let files = CertificateFiles::new(cluster.directory());
        files.write(&FIRST)?;
        let token = cluster.create_token()?;
        let node = cluster.add(&[cluster.join_flags(&token)?.as_slice(), &files.flags()].concat())?;
        until("the node to be live", RELOAD_TIMEOUT, || check_health(cluster, node, &FIRST))?;

        let mut health = cluster.cli_command(&["health"])?;
        health.env_remove("SHARDLOOM_SERVER").env_remove("SHARDLOOM_ADMIN_TOKEN");
        health.env("SHARDLOOM_HTTP", cluster.node(node).addresses.http.to_string());
        until("the node to report ready to a local client", RELOAD_TIMEOUT, || {
            ensure!(health.output()?.status.success(), "a client has made too few calls");
            Ok(())
        })?;
        ensure!(health.env("SHARDLOOM_HTTP", "127.0.0.1:9").output()?.status.code() == Some(1));

        // The first node does not trust this certificate.
        until("the figures of both nodes", RELOAD_TIMEOUT, || {
            let traffic: serde_json::Value =
                cluster.admin(0, "GET", "/v1/traffic").send()?.ensure_ok()?.json()?;
            ensure!(cluster.status(0)?.nodes.iter().filter(|node| node.shards_owned > 0).count() == 2);
            ensure!(traffic["not_counted_on"] == serde_json::json!([]), "{traffic}");
            Ok(())
        })?;

        let http_url = format!("http://{}", cluster.node(node).addresses.http);
        let line = CommandLine { servers: vec![http_url], ..cluster.command_line() };
        let rejection = String::from_utf8_lossy(&line.command(&["nodes"])?.output()?.stderr).into_owned();
        ensure!(rejection.contains("use https:// in --server"), "{rejection}");

        // For a remote address without a scheme, the CLI must not send the token in plain text to a node that
        // has a certificate.
        let line = CommandLine {
            servers: vec![non_loopback_address(cluster.node(node).addresses.http)?],
            ..cluster.command_line()
        };
        let rejection = String::from_utf8_lossy(&line.command(&["nodes"])?.output()?.stderr).into_owned();
        ensure!(
            rejection.contains("https://") && rejection.contains("certificate is not trusted"),
            "{rejection}"
        );
        ensure!(!rejection.contains("unencrypted"), "{rejection}");

        // A partial replacement is ignored.
        fs::write(&files.key, "no key")?;
        let expected = "keeping the previous one";
        until("the message in the node's log", RELOAD_TIMEOUT, || {
            ensure!(cluster.node(node).log_tail().contains(expected), "the message is not in the log");
            Ok(())
        })?;
        check_health(cluster, node, &FIRST)?;

        files.write(&SECOND)?;
        until("the new certificate", RELOAD_TIMEOUT, || check_health(cluster, node, &SECOND))?;
        let rejection =
            check_health(cluster, node, &FIRST).err().context("the old certificate is still served")?;
        ensure!(rejection.to_string().contains("certificate"), "{rejection:#}");
        Ok(())
    });
}
