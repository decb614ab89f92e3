//! The JavaScript and Python clients use WebSockets, binary events, component feeds and expiring tokens.
//!
//! The assertions are in the scripts next to this file. `cargo xtask test` installs their packages.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::wait::FatalError;
use shardloom_harness::{ClusterOptions, until};

use super::{NODES, Subscriber, script_command};

/// The deadline for each half of a script, which waits for a token to expire and transfers megabytes.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn sockets_survive_expired_token_and_crash() {
    with_cluster(ClusterOptions::new(NODES), |cluster| {
        let flags = ["--state-scope", "object", "--callers", "token"];
        cluster.deploy("live", "live", &flags)?;
        cluster.deploy("web-faulty", "web", &[&flags[..], &["--key-from", "query:key"]].concat())?;
        let mut scripts = Vec::new();
        for (name, program, options, script) in [
            ("ws", "node", &["--no-experimental-websocket"][..], "sockets.mjs"),
            ("standard", "node", &[], "sockets.mjs"),
            ("python", "python3", &[], "sockets.py"),
        ] {
            if let Some(command) = script_command(program, options, script)? {
                scripts.push(Subscriber::start(cluster, name, command, 0)?);
            }
        }
        for script in &mut scripts {
            until(&format!("{} to be ready", script.name), SCRIPT_TIMEOUT, || is_ready(script))?;
        }
        cluster.kill(0)?;
        for script in &mut scripts {
            let status = until(&format!("{} to exit", script.name), SCRIPT_TIMEOUT, || {
                script.child.try_wait()?.context("it is still running")
            })?;
            ensure!(status.success(), "{} failed: {}", script.name, script.stderr()?);
        }
        Ok(())
    });
}

fn is_ready(script: &mut Subscriber) -> Result<()> {
    if let Some(status) = script.child.try_wait()? {
        bail!(FatalError(format!("it exited with {status}: {}", script.stderr()?)));
    }
    ensure!(fs::read_to_string(&script.updates)? == "ready\n", "it is not ready: {}", script.stderr()?);
    Ok(())
}
