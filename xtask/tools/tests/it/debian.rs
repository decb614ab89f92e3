//! Installs the Debian package in a fresh system whose systemd runs the service.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::{artefacts, until};

use crate::packages::{package, stdout_of, tool};

/// A timeout that allows for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The boot timeout. If it expires, this machine is assumed to be unable to run the system.
const BOOT_TIMEOUT: Duration = Duration::from_secs(60);

/// A containerised Debian system that is killed on drop.
struct DebianSystem {
    container: Child,
    _directory: tempfile::TempDir,
}

impl DebianSystem {
    /// Boots a copy of a system on a private network.
    fn start(base_root: &Path, package: &Path) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let root = directory.path().join("debian");
        stdout_of(Command::new("cp").arg("-a").arg(base_root).arg(&root))?;
        fs::copy(package, root.join("shardloom.deb"))?;
        let mut container = Command::new("systemd-nspawn");
        container.args(["--quiet", "--register=no", "--keep-unit", "--private-network", "--boot"]);
        container.args(["--machine=shardloom-test", "--console=pipe", "--directory"]).arg(&root);
        let container = container.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let system = Self { container, _directory: directory };
        until("the system to boot", BOOT_TIMEOUT, || {
            let state = system.run("systemctl is-system-running || true")?;
            ensure!(matches!(state.trim(), "running" | "degraded"), "the system is {state}");
            Ok(())
        })?;
        Ok(system)
    }

    fn init_pid(&self) -> Result<String> {
        let id = self.container.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
        Ok(children.split_whitespace().next().context("the container has no process")?.to_owned())
    }

    /// Runs a shell command in the system, as root.
    fn run(&self, line: &str) -> Result<String> {
        let mut enter = Command::new("nsenter");
        enter.args(["--all", "--target", &self.init_pid()?, "--wdns=/", "sh", "-ec", line]).env_clear();
        enter
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .env("HOME", "/root")
            .env("DEBIAN_FRONTEND", "noninteractive");
        stdout_of(&mut enter)
    }
}

impl Drop for DebianSystem {
    fn drop(&mut self) {
        // Killing the init process kills all others.
        if let Ok(first) = self.init_pid() {
            let _ = stdout_of(Command::new("kill").args(["-KILL", &first]));
        }
        let _ = self.container.wait();
    }
}

#[test]
fn service_runs_and_keeps_data() -> Result<()> {
    let Some(base_root) = tool("debian") else { return Ok(()) };
    let deb = package("deb", "deb")?;
    let system = match DebianSystem::start(&base_root, &deb) {
        Ok(system) => system,
        Err(error) => {
            shardloom_harness::capability::skip(format!(
                "this machine runs no system in a container: {error:#}"
            ));
            return Ok(());
        }
    };
    system.run("dpkg --install /shardloom.deb")?;
    system.run("grep -q '^wasmtime ' /usr/share/doc/shardloom/THIRD-PARTY-NOTICES")?;
    system.run("test -s /usr/share/doc/shardloom/RUST-COPYRIGHT.html")?;
    let is_ready = || system.run("shardloom status --wait 1");
    until("the admin token", TIMEOUT, || system.run("test -s /var/lib/shardloom/admin.token"))?;
    until("a login", TIMEOUT, || system.run("shardloom login --token-file /var/lib/shardloom/admin.token"))?;
    until("the cluster to serve", TIMEOUT, is_ready)?;
    system.run("shardloom deploy /usr/share/shardloom/accounts.wasm")?;
    let call = |method: &str, body: &str| -> Result<String> {
        let output = system.run(&format!("shardloom call accounts ada --method {method} --body '{body}'"))?;
        Ok(output.trim().to_owned())
    };
    ensure!(call("add", "50")? == "50", "the call returned the wrong total");

    // systemd must have accepted every line of the unit.
    let complaints =
        system.run("journalctl --boot --unit shardloom --identifier systemd --priority warning --quiet")?;
    ensure!(complaints.trim().is_empty(), "systemd reports problems: {complaints}");
    let unit = system.run("systemctl show --property OOMPolicy,LimitNOFILE,User shardloom")?;
    for line in ["OOMPolicy=continue", "LimitNOFILE=65536", "User=shardloom"] {
        ensure!(unit.contains(line), "the service has no {line}: {unit}");
    }

    // The backup service must reach the CLI with its settings. This URL is rejected before any request.
    ensure!(system.run("systemctl is-enabled shardloom-backup.timer || true")?.trim() == "disabled");
    system.run("sed 's|s3://|unknown://|' /usr/share/shardloom/backup.env >/etc/shardloom/backup.env")?;
    system.run("systemctl enable --now shardloom-backup.timer; ! systemctl start shardloom-backup")?;
    until("the backup's log", TIMEOUT, || {
        system.run("journalctl --boot --output cat | grep 'unknown://BUCKET/PREFIX is not a bucket URL'")
    })?;
    system.run("rm /etc/shardloom/backup.env")?;

    // Reinstall, as an upgrade would. The new process must use the same data.
    system.run("dpkg --install /shardloom.deb")?;
    until("the node after the upgrade", TIMEOUT, is_ready)?;
    ensure!(call("get", "")? == "50", "the upgrade lost data");
    system.run("systemctl stop shardloom")?;
    let status = system.run("systemctl show --property Result,ExecMainStatus shardloom")?;
    ensure!(status.contains("Result=success") && status.contains("ExecMainStatus=0"), "{status}");
    let log = system.run("journalctl --unit shardloom --output cat")?;
    ensure!(
        log.trim_end().lines().any(|line| line.contains("shutdown complete")),
        "the node did not shut down gracefully:\n{log}"
    );

    system.run("dpkg --purge shardloom")?;
    let leftovers = system.run(
        "ls /var/lib/shardloom; find / -xdev -path /var/lib/shardloom -prune -o -name '*shardloom*' -print",
    )?;
    ensure!(leftovers.contains("wal"), "purging the package deleted the node's data:\n{leftovers}");
    let stray: Vec<&str> =
        leftovers.lines().filter(|line| line.starts_with("/usr") || line.starts_with("/etc/")).collect();
    ensure!(stray.is_empty(), "the package leaves {stray:?}");
    Ok(())
}

#[test]
fn service_variables_match_node_flags() -> Result<()> {
    let help = stdout_of(Command::new(artefacts::binary()?).args(["node", "--help"]))?;
    // Normalise whitespace, so that line wrapping does not matter.
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let settings = include_str!("../../../package/debian/default");
    let variables = settings.lines().filter_map(|line| {
        let line = line.trim_start_matches('#');
        line.starts_with("SHARDLOOM_").then(|| line.split('=').next()).flatten()
    });
    let variables: Vec<&str> = variables.collect();
    ensure!(variables.len() > 5, "{variables:?}");
    let unknown: Vec<&&str> =
        variables.iter().filter(|name| !help.contains(&format!("[env: {name}"))).collect();
    ensure!(unknown.is_empty(), "`shardloom node` does not read {unknown:?}");
    Ok(())
}
