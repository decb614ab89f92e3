//! Cleans up after harness processes that were killed. The names of their resources contain their process ID.

use std::fs;
use std::path::Path;

use crate::tool::run;

/// The prefix of cluster directory names.
const DIRECTORY_PREFIX: &str = "shardloom-";
/// The prefix of namespace and bridge names. It is short because an interface name has at most 15 bytes.
const INTERFACE_PREFIX: &str = "sl";

/// The directory of per-namespace overrides of `/etc`, with one subdirectory per namespace.
pub(crate) const NAMESPACE_ETC: &str = "/etc/netns";

/// Returns the prefix of this process's directory names.
pub(crate) fn prefix() -> String {
    format!("{DIRECTORY_PREFIX}{}-", std::process::id())
}

/// Returns the name of this process's `count`-th network.
pub(crate) fn network(count: u32) -> String {
    format!("{INTERFACE_PREFIX}{}-{count}", std::process::id())
}

/// Unmounts the file systems of dead processes.
pub(crate) fn sweep_mounts() {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    for mount_point in mounts.lines().filter_map(|line| line.split_whitespace().nth(1)) {
        if mount_point.split('/').any(|name| is_orphan(name, DIRECTORY_PREFIX)) {
            // Best effort.
            let _ = run("umount", &["-l", mount_point]);
        }
    }
}

/// Removes the namespaces and bridges of dead processes.
pub(crate) fn sweep_networks() {
    let run_ip = |args: &[&str]| run("ip", args).unwrap_or_default();
    for line in run_ip(&["netns", "list"]).lines() {
        if let Some(name) = line.split_whitespace().next().filter(|name| is_orphan(name, INTERFACE_PREFIX)) {
            let _ = run("ip", &["netns", "delete", name]);
            let _ = fs::remove_dir_all(Path::new(NAMESPACE_ETC).join(name));
        }
    }
    for line in run_ip(&["-o", "link", "show", "type", "bridge"]).lines() {
        let name = line.split(':').nth(1).map(str::trim);
        if let Some(name) = name.filter(|name| is_orphan(name, INTERFACE_PREFIX)) {
            let _ = run("ip", &["link", "delete", name]);
        }
    }
}

/// Returns whether `name` belongs to a harness process that has exited.
fn is_orphan(name: &str, prefix: &str) -> bool {
    let pid = name.strip_prefix(prefix).and_then(|rest| rest.split_once('-')).map(|(pid, _)| pid);
    let pid: Option<u32> = pid.and_then(|pid| pid.parse().ok());
    pid.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dead_processes_leave_orphans() {
        // This exceeds the highest possible process ID.
        assert!(
            is_orphan("sl4194999-0n1", INTERFACE_PREFIX)
                && is_orphan("shardloom-4194999-abc", DIRECTORY_PREFIX)
        );
        assert!(!is_orphan(&network(0), INTERFACE_PREFIX) && !is_orphan(&prefix(), DIRECTORY_PREFIX));
        for name in ["slow-1", "docker0", "sl12", "shardloom-abc"] {
            assert!(!is_orphan(name, INTERFACE_PREFIX) && !is_orphan(name, DIRECTORY_PREFIX), "{name}");
        }
    }
}
