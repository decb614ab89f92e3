//! `shardloom certificates`: shows and rotates the certificates that nodes use to authenticate each other.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::{Args, Subcommand};
use shardloom_api::certificates::{
    CERTIFICATES, Certificates as NodeCertificates, ROTATE, Rotation, WaitedFor,
};

use crate::client::{ApiResponse, Client};
use crate::global::Global;
use crate::table::{Align, Table};
use crate::{progress, terms};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The default time to wait for a rotation.
const ROTATION_SECONDS: u64 = 600;
/// The number of fingerprint characters shown in a table.
const FINGERPRINT_CHARS: usize = 16;

/// Show or rotate the certificates used between nodes.
///
/// Without a subcommand, shows the certificate authorities, the node certificates and the progress of any
/// rotation.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom certificates
  shardloom certificates --json
  shardloom certificates rotate")]
pub struct Certificates {
    #[command(subcommand)]
    action: Option<CertificatesAction>,
}

#[derive(Subcommand)]
enum CertificatesAction {
    /// Replace the certificate authority and all node certificates.
    ///
    /// Every node gets a new key, and a certificate signed by a new authority. The nodes then stop trusting
    /// the old authority. Calls are not interrupted. Unused join tokens become invalid when the rotation
    /// completes.
    ///
    /// The rotation waits for every member. Remove permanently lost nodes with `shardloom node remove`.
    #[command(after_help = "Examples:
  shardloom certificates rotate
  shardloom certificates rotate --wait 0")]
    Rotate {
        /// Seconds to wait for completion, or 0 to return immediately. The rotation continues either way.
        #[arg(long, value_name = "SECONDS", default_value_t = ROTATION_SECONDS)]
        wait: u64,
    },
}

impl Certificates {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let certificates = match self.action {
            None => client.read(&CERTIFICATES)?,
            Some(CertificatesAction::Rotate { wait }) => {
                let started = client.read(&ROTATE)?;
                if wait == 0 { started } else { wait_for_rotation(&client, Duration::from_secs(wait))? }
            }
        };
        global.output().print(&certificates.json, || format_certificates(certificates.value))
    }
}

/// Waits until no rotation is in progress.
fn wait_for_rotation(client: &Client, timeout: Duration) -> anyhow::Result<ApiResponse<NodeCertificates>> {
    let end = Instant::now() + timeout;
    let bar = progress::spinner("rotating certificates");
    loop {
        let reply = client.read(&CERTIFICATES);
        let timed_out = Instant::now() >= end;
        match reply {
            Err(error) if timed_out => return Err(error.into()),
            // Retry if the node is down. The rotation continues regardless.
            Err(_) => {}
            Ok(reply) => {
                let Some(rotation) = &reply.value.rotation else {
                    bar.finish_and_clear();
                    return Ok(reply);
                };
                let line = format_rotation(rotation);
                if timed_out {
                    bar.finish_and_clear();
                    bail!(
                        "the rotation did not finish within {timeout:?}: {line}. It continues in the \
                         background; remove permanently lost nodes with `shardloom node remove`"
                    );
                }
                bar.set_message(line);
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Formats a rotation as one line. Also used by `status`.
pub(crate) fn format_rotation(rotation: &Rotation) -> String {
    let describe =
        |node: &WaitedFor| format!("{} ({})", node.id, node.state.map_or("new", terms::node_state));
    let blockers: Vec<String> = rotation.waits_for.iter().map(describe).collect();
    let blockers = match blockers.is_empty() {
        true => "waiting for the leader".to_owned(),
        false => format!("waiting for {}", blockers.join(", ")),
    };
    format!(
        "to authority {}, phase {} (introduce -> switch -> retire): {} confirmed; {blockers}",
        rotation.authority, rotation.phase, rotation.confirmed
    )
}

fn format_certificates(reply: NodeCertificates) -> String {
    let mut text = String::new();
    if let Some(rotation) = &reply.rotation {
        text.push_str(&format!("rotation  {}\n\n", format_rotation(rotation)));
    }
    let mut authorities =
        Table::new(&[("AUTHORITY", Align::Right), ("STATE", Align::Left), ("FINGERPRINT", Align::Left)]);
    for authority in reply.authorities {
        authorities.row([
            authority.number.to_string(),
            authority.state.to_string(),
            short_fingerprint(authority.fingerprint),
        ]);
    }
    let mut nodes = Table::new(&[
        ("NODE", Align::Left),
        ("STATE", Align::Left),
        ("AUTHORITY", Align::Right),
        ("FINGERPRINT", Align::Left),
        ("PHASE", Align::Left),
    ]);
    for node in reply.nodes {
        let phase = match node.confirmed {
            None => "-",
            Some(true) => "done",
            Some(false) => "pending",
        };
        nodes.row([
            node.id,
            node.state.map_or("", terms::node_state).to_owned(),
            node.authority.to_string(),
            short_fingerprint(node.fingerprint),
            phase.to_owned(),
        ]);
    }
    text.push_str(&format!("{authorities}\n{nodes}"));
    text
}

fn short_fingerprint(fingerprint: Option<String>) -> String {
    let prefix = fingerprint.map(|text| text.chars().take(FINGERPRINT_CHARS).collect());
    prefix.unwrap_or_else(|| "-".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shows_nodes_that_block_rotation() {
        let reply = json!({
            "authorities": [
                { "number": 1, "fingerprint": "aa".repeat(32), "state": "in-force" },
                { "number": 2, "fingerprint": "bb".repeat(32), "state": "next" },
            ],
            "nodes": [
                { "id": "a1", "state": "live", "authority": 1, "fingerprint": "cc".repeat(32), "confirmed": true },
                { "id": "a2", "state": "silent", "authority": 1, "fingerprint": null, "confirmed": false },
            ],
            "rotation": {
                "since": 9, "authority": 2, "phase": "introduce", "confirmed": 1,
                "waits_for": [{ "id": "a2", "state": "silent" }],
            },
        });
        let text = format_certificates(serde_json::from_value(reply).unwrap());
        assert!(text.contains("phase introduce"), "{text}");
        assert!(text.contains("1 confirmed; waiting for a2 (unreachable)"), "{text}");
        assert!(text.contains("cccccccccccccccc  done"), "{text}");
        let rotated_status = json!({ "authorities": [], "nodes": [], "rotation": null });
        assert!(
            !super::format_certificates(serde_json::from_value(rotated_status).unwrap()).contains("rotation")
        );
    }
}
