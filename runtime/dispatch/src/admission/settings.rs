//! Validates the deploy options that restrict a workload's callers.

use shardloom_protocol::workload::WorkloadSpec;

use crate::access::path_segments;

/// Limits on the number and size of `--host-only` entries. They are stored in the control log, and every call
/// is matched against all of them.
const HOST_ONLY_MAX: usize = 64;
const HOST_ONLY_BYTES_MAX: usize = 1_024;
/// The limit on a workload's allowed origins, which are stored in the control log.
const ORIGINS_MAX: usize = 64;
/// The limit on a workload's interrupting methods, which are stored in the control log.
const INTERRUPTING_MAX: usize = 64;

/// Validates the `--host-only`, `--origin` and `--interrupting` options. The error is a message for the
/// deployer.
pub fn validate_options(name: &str, spec: &WorkloadSpec) -> Result<(), String> {
    let (host_only, origins) = (&spec.host_only, &spec.origins);
    for (flag, count, max) in [
        ("--host-only", host_only.len(), HOST_ONLY_MAX),
        ("--origin", origins.len(), ORIGINS_MAX),
        ("--interrupting", spec.interrupting.len(), INTERRUPTING_MAX),
    ] {
        if count > max {
            return Err(format!("{flag} is given {count} times; the limit is {max}"));
        }
    }
    let is_http = spec.http.is_some();
    let is_valid = |target: &&String| {
        !target.is_empty()
            && target.len() <= HOST_ONLY_BYTES_MAX
            && (!is_http || path_segments(target).is_some())
    };
    if let Some(target) = host_only.iter().find(|target| !is_valid(target)) {
        return Err(format!(
            "--host-only {target:?} cannot match any request to {name}: specify a method or, for an HTTP \
             component, a normalized path such as /rooms/*/release"
        ));
    }
    match origins.first() {
        Some(origin) if !is_http => Err(format!(
            "{name} is not an HTTP component, so it cannot have its own allowed origins. To let browsers \
             call it, pass --origin {origin} to `shardloom node` instead of `shardloom deploy`"
        )),
        _ => Ok(()),
    }
}
