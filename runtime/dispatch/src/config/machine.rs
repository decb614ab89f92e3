//! Machine resources available to this process.

use std::fs;
use std::path::Path;

/// Returns the memory available to this process: the minimum of the machine's memory and the limits of all
/// enclosing cgroups. Falls back to 4 GiB if the system reports neither.
pub fn memory_bytes() -> u64 {
    memory_bytes_from(|path| fs::read_to_string(path).ok())
}

fn memory_bytes_from(read_file: impl Fn(&Path) -> Option<String>) -> u64 {
    const FALLBACK_BYTES: u64 = 4 << 30;
    let machine = read_file(Path::new("/proc/meminfo")).and_then(|text| parse_mem_total(&text));
    let group = read_file(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let limits = cgroup_limit_files(&group)
        .into_iter()
        .filter_map(|path| read_file(Path::new(&path))?.trim().parse().ok());
    limits.chain(machine).min().unwrap_or(FALLBACK_BYTES)
}

/// Disables transparent huge pages for this process. The allocator spreads little data over a large address
/// range, and every huge page that it touches stays fully resident. Huge pages would cost 50% more memory for
/// 2% faster calls.
pub fn disable_huge_pages() {
    // A failure here only costs memory.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Parses `MemTotal`, which is in KiB, from `/proc/meminfo` and returns it in bytes.
fn parse_mem_total(text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

/// Returns the memory limit files of the process's cgroup and all its ancestors, given `/proc/self/cgroup`. A
/// container sees its own cgroup as the root.
fn cgroup_limit_files(groups: &str) -> Vec<String> {
    let mut files = vec!["/sys/fs/cgroup/memory/memory.limit_in_bytes".to_owned()];
    let path = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or("/");
    let mut path = path.trim_end_matches('/');
    loop {
        // Above `memory.high` the kernel throttles the process, which would cost the node its lease.
        files.extend(["max", "high"].map(|limit| format!("/sys/fs/cgroup{path}/memory.{limit}")));
        match path.rsplit_once('/') {
            Some((parent, _)) => path = parent,
            None => return files,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_lowest_memory_limit() {
        assert_eq!(parse_mem_total("MemFree: 1 kB\nMemTotal:       2048 kB\n"), Some(2 << 20));
        for group in ["/system.slice/shardloom.service", "/system.slice", ""] {
            for limit in ["max", "high"] {
                let read_file = |path: &Path| {
                    Some(String::from(match path.to_str()? {
                        "/proc/meminfo" => "MemTotal: 2048 kB\n",
                        "/proc/self/cgroup" => "1:name=x:/y\n0::/system.slice/shardloom.service\n",
                        path if path == format!("/sys/fs/cgroup{group}/memory.{limit}") => "4096\n",
                        _ => "max\n",
                    }))
                };
                assert_eq!(memory_bytes_from(read_file), 4096, "memory.{limit} of {group:?}");
            }
        }
        assert!(memory_bytes() > 1 << 20);
    }
}
