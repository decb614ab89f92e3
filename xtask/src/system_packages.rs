//! Installs the Debian packages that tests need. Only `--install-packages` runs this code.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::suite::Tier;
use crate::wasm_target::{run, succeeds};

struct SystemPackage {
    name: &'static str,
    /// A shell command that succeeds if the package is not needed.
    probe: &'static str,
    /// The first tier that uses the package.
    tier: Tier,
    /// The service that Debian would start at boot.
    service: Option<&'static str>,
}

const fn package(name: &'static str, probe: &'static str, tier: Tier) -> SystemPackage {
    SystemPackage { name, probe, tier, service: None }
}

const fn server(name: &'static str, probe: &'static str, service: &'static str) -> SystemPackage {
    SystemPackage { name, probe, tier: Tier::All, service: Some(service) }
}

const PACKAGES: [SystemPackage; 13] = [
    package("python3-pip", "python3 -m pip --version", Tier::Quick),
    package("iproute2", "command -v ip", Tier::Ci),
    package("nftables", "command -v nft", Tier::Ci),
    package("e2fsprogs", "command -v mkfs.ext4", Tier::Ci),
    package("sqlite3", "command -v sqlite3", Tier::All),
    package("chromium", "command -v \"${CHROMIUM:-chromium}\" || command -v google-chrome", Tier::All),
    package("dnsmasq-base", "command -v dnsmasq", Tier::All),
    package("debootstrap", "command -v debootstrap", Tier::All),
    package("systemd-container", "command -v systemd-nspawn", Tier::All),
    server("nginx-light", "command -v nginx", "nginx"),
    server("haproxy", "command -v haproxy", "haproxy"),
    server("caddy", "command -v caddy", "caddy"),
    server("prometheus", "command -v promtool", "prometheus"),
];

/// The program that Debian's packages consult before they start a service.
const POLICY_PATH: &str = "/usr/sbin/policy-rc.d";
/// Denies service starts to our own `apt-get` only, so it is harmless if an interrupted run leaves it behind.
const POLICY: &str = r#"#!/bin/sh
# Written by Shardloom's `cargo xtask test --install-packages`.
[ -z "$SHARDLOOM_NO_SERVICES" ] || exit 101
[ ! -x "$0.saved" ] || exec "$0.saved" "$@"
"#;

/// Installs the missing packages of a tier. No service starts, now or at boot. Requires root.
pub(crate) fn install(tier: Tier) -> Result<()> {
    let is_missing = |package: &&SystemPackage| {
        package.tier <= tier && !succeeds(Command::new("sh").args(["-c", package.probe]))
    };
    let missing: Vec<&SystemPackage> = PACKAGES.iter().filter(is_missing).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = missing.iter().map(|package| package.name).collect();
    eprintln!("installing {}", names.join(" "));
    // A failed update of one source does not matter if the installation succeeds.
    succeeds(apt_get().args(["-qq", "update"]));
    let mut install = apt_get();
    install.args(["-qq", "-y", "install", "--no-install-recommends"]).args(&names).stdout(Stdio::null());
    let result = run_without_services(Path::new(POLICY_PATH), &mut install);
    for service in missing.iter().filter_map(|package| package.service) {
        let is_disabled = succeeds(Command::new("systemctl").args(["disable", service]))
            || succeeds(Command::new("update-rc.d").args([service, "disable"]));
        if result.is_ok() && !is_disabled {
            eprintln!("warning: cannot disable the service {service}, so it may start at boot");
        }
    }
    result.with_context(|| format!("cannot install {}, which requires root on Debian", names.join(" ")))
}

/// Runs a command under our policy, and then restores the system's policy.
fn run_without_services(policy: &Path, command: &mut Command) -> Result<()> {
    let saved = policy.with_added_extension("saved");
    if fs::read(policy).is_ok_and(|existing| existing != POLICY.as_bytes()) {
        fs::rename(policy, &saved)?;
    }
    let new = policy.with_added_extension("new");
    fs::write(&new, POLICY)?;
    fs::set_permissions(&new, Permissions::from_mode(0o755))?;
    fs::rename(&new, policy)?;
    let result = run(command.env("SHARDLOOM_NO_SERVICES", "1"));
    if saved.exists() {
        fs::rename(&saved, policy)?;
    } else {
        fs::remove_file(policy)?;
    }
    result
}

fn apt_get() -> Command {
    let mut command = Command::new("apt-get");
    command.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    command.args(["-o", "DPkg::Lock::Timeout=600", "-o", "Acquire::Retries=3"]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYSTEM_POLICY: &str = "#!/bin/sh\nexit 104\n";

    /// Checks the policy's exit code for our command and for other programs.
    fn check_policy(policy: &Path, code_for_others: u8) {
        let script = r#""$0"; [ $? = 101 ] || exit 1; SHARDLOOM_NO_SERVICES= "$0"; [ $? = "$1" ]"#;
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(policy).arg(code_for_others.to_string());
        run_without_services(policy, &mut command).unwrap();
    }

    #[test]
    fn denies_services_and_restores_the_policy() {
        let directory = tempfile::tempdir().unwrap();
        let policy = directory.path().join("policy-rc.d");
        check_policy(&policy, 0);
        assert!(!policy.exists());

        fs::write(&policy, SYSTEM_POLICY).unwrap();
        fs::set_permissions(&policy, Permissions::from_mode(0o755)).unwrap();
        check_policy(&policy, 104);

        // An interrupted run leaves these two files.
        fs::rename(&policy, policy.with_added_extension("saved")).unwrap();
        fs::write(&policy, POLICY).unwrap();
        check_policy(&policy, 104);
        assert_eq!(fs::read_to_string(&policy).unwrap(), SYSTEM_POLICY);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
