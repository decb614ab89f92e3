//! Measures durable appends per second of the write-ahead log, with no other load on the disk.

mod load;

use std::time::Duration;

fn main() {
    // `cargo test --benches` only checks that the benchmark runs.
    let is_bench = std::env::args().any(|arg| arg == "--bench");
    let duration = if is_bench { Duration::from_secs(3) } else { Duration::from_millis(50) };
    println!("appends of {} B over {} logs, fdatasync", load::PAYLOAD_BYTES, load::LOGS);
    for writers in [1, 64] {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let result = load::run(dir.path(), writers, duration);
        println!(
            "{writers:>3} writers  {:>8.0}/s  p50 {:?}  p99 {:?}",
            result.appends_per_s, result.p50, result.p99
        );
    }
}
