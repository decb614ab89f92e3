//! Runs the system's `dnsmasq` with records that a test defines.

use std::net::{Ipv4Addr, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::tool::run;
use crate::wait::until;

const DNS_PORT: u16 = 53;
/// The time allowed for startup.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// A `dnsmasq` process on one address, which is killed on drop.
pub struct NameServer(Child);

impl NameServer {
    /// Starts the server. `records` are `dnsmasq` flags, such as `--host-record=NAME,ADDRESS`.
    pub fn start(address: Ipv4Addr, records: &[String]) -> Result<NameServer> {
        let mut command = Command::new("dnsmasq");
        command.args([
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--no-hosts",
            "--no-resolv",
            "--pid-file=",
        ]);
        command
            .args(["--bind-interfaces", "--user=root", &format!("--listen-address={address}")])
            .args(records);
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let mut server = NameServer(child.context("cannot start `dnsmasq`")?);
        until("cannot bind the name server", READY_TIMEOUT, || {
            ensure!(server.0.try_wait()?.is_none(), "dnsmasq exited");
            // If the port can still be bound, `dnsmasq` is not listening yet.
            ensure!(UdpSocket::bind((address, DNS_PORT)).is_err(), "dnsmasq is not listening yet");
            Ok(())
        })?;
        Ok(server)
    }

    /// Checks that `dnsmasq` is installed.
    pub(crate) fn probe() -> Result<()> {
        run("dnsmasq", &["--version"]).map(drop)
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        // It has no state to lose.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
