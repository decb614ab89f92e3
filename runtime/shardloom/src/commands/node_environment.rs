//! Reads a node's environment variables, and detects values that were probably not intended.

use std::path::Path;

use anyhow::{bail, ensure};

/// The variable that holds settings in the syntax of `--set`.
const SET: &str = "SHARDLOOM_SET";
/// Variables that hold file names or other names. Any text is valid for them, so nothing else would detect a
/// mistake.
const NAMES: [&str; 4] = ["SHARDLOOM_DATA", "SHARDLOOM_NAME", "SHARDLOOM_ZONE", "SHARDLOOM_CONFIG"];

/// Rejects values that a shell would have expanded or unquoted. `docker --env-file` and Kubernetes pass such
/// values through verbatim.
pub(super) fn check() -> anyhow::Result<()> {
    NAMES.into_iter().try_for_each(|name| check_value(name, &std::env::var(name).unwrap_or_default()))
}

fn check_value(name: &str, value: &str) -> anyhow::Result<()> {
    // A node may have been started with such a directory before, and have its data there.
    let is_in_use = name == NAMES[0] && Path::new(value).join("gossip.db").exists();
    ensure!(
        is_in_use || !value.ends_with('\r'),
        "{name} ends with a carriage return: save the environment file with Unix line endings"
    );
    if !is_in_use && (value.starts_with(['"', '\'']) || value.trim() != value || value.starts_with("~/")) {
        bail!(
            "{name} is {value:?}, which was not expanded by a shell: write it without quotes, surrounding \
             spaces or ~"
        );
    }
    Ok(())
}

/// Returns the settings in `SHARDLOOM_SET`. They apply before the flags, so a flag for one setting does not
/// discard the others.
pub(super) fn settings() -> Vec<String> {
    let raw_settings = std::env::var(SET).unwrap_or_default();
    raw_settings.split(',').map(str::trim).filter(|setting| !setting.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unexpanded_values_are_rejected() {
        for value in ["\"/srv/data\"", "'/srv/data'", "/srv/data\r", "/srv/data ", "~/data"] {
            let error = check_value("SHARDLOOM_DATA", value).unwrap_err().to_string();
            assert!(error.starts_with("SHARDLOOM_DATA"), "{error}");
        }
        for value in ["", "/srv/data", "/srv/my data", "o'hara"] {
            check_value("SHARDLOOM_DATA", value).unwrap();
        }
    }
}
