//! A node's display name: `--name`, or the hostname. It has no effect on behaviour and need not be unique.

use std::collections::BTreeMap;

use super::error::ConfigError;

/// The label that carries the name to other nodes, since members have no field for it.
const LABEL: &str = "shardloom.name";
/// Maximum name length, which is also the maximum length of a hostname.
const CHARACTERS_MAX: usize = 64;

/// Validates a node name. Rejects names that cannot appear unquoted in a table or on a command line, and
/// names that look like a node ID.
pub fn check(name: &str) -> Result<(), ConfigError> {
    let has_valid_chars = name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    let is_id = name.len() == 16 && name.chars().all(|c| c.is_ascii_hexdigit());
    match has_valid_chars && !is_id && (1..=CHARACTERS_MAX).contains(&name.len()) {
        true => Ok(()),
        false => Err(ConfigError::Name(name.to_owned())),
    }
}

/// Returns `labels` with the name label set to `name`, or to the hostname by default.
pub fn with_name_label(name: Option<&str>, mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    match name.map(str::to_owned).or_else(hostname) {
        Some(name) => labels.insert(LABEL.to_owned(), name),
        None => labels.remove(LABEL),
    };
    labels
}

/// Returns the hostname, if it is available and is a valid node name.
fn hostname() -> Option<String> {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(host.trim().to_owned()).filter(|host| check(host).is_ok())
}

/// Removes the name from a member's labels and returns it. Empty for older builds, which report no name.
pub(crate) fn take_from_labels(labels: &mut BTreeMap<String, String>) -> String {
    labels.remove(LABEL).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_names() {
        for good in ["web-1", "db_2.example.org", "7"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["", "two words", "3f09b1c2d4e5f607", "a/b", "ümlaut", &"x".repeat(65)] {
            assert_eq!(check(bad), Err(ConfigError::Name(bad.to_owned())));
        }
    }

    #[test]
    fn name_round_trips_through_labels() {
        let user_labels = BTreeMap::from([("disk".to_owned(), "nvme".to_owned())]);
        let mut labels = with_name_label(Some("web-1"), user_labels.clone());
        assert_eq!((take_from_labels(&mut labels), &labels), ("web-1".to_owned(), &user_labels));
        assert_eq!(take_from_labels(&mut labels), "");
    }
}
