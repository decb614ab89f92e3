//! Fuzz targets for the parsers of Shardloom's own formats. `cargo xtask fuzz` runs them under libFuzzer.
//!
//! A target panics if its parser panics or breaks a property that the target's module states.

mod backup_file;
mod batch;
mod log_segment;
mod peer_frame;

/// A parser with its properties.
pub struct Target {
    /// The name on the command line.
    pub name: &'static str,
    /// Parses an input, and returns whether the parser accepted it.
    pub run: fn(&[u8]) -> bool,
    /// Valid inputs for the fuzzer to start from.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

pub const TARGETS: [Target; 4] = [
    Target { name: "log-segment", run: log_segment::run, seeds: log_segment::seeds },
    Target { name: "peer-frame", run: peer_frame::run, seeds: peer_frame::seeds },
    Target { name: "batch", run: batch::run, seeds: batch::seeds },
    Target { name: "backup-file", run: backup_file::run, seeds: backup_file::seeds },
];

#[cfg(test)]
mod tests {
    use super::*;

    /// A target whose seeds are rejected would fuzz only the first check of its parser.
    #[test]
    fn seeds_are_accepted() {
        for target in TARGETS {
            for seed in (target.seeds)() {
                assert!((target.run)(&seed), "{}: {seed:?}", target.name);
            }
        }
    }

    #[test]
    fn changed_seeds_do_not_panic() {
        for target in TARGETS {
            let mut rejected_count = 0;
            for seed in (target.seeds)() {
                for offset in 0..seed.len() {
                    for byte in [0, 0xff] {
                        let mut input = seed.clone();
                        input[offset] = byte;
                        rejected_count += usize::from(!(target.run)(&input));
                    }
                }
            }
            assert!(rejected_count > 0, "{} accepts everything", target.name);
        }
    }
}
