//! What people call a node: `--name`, or the name of its host. Nothing is decided by it, and several nodes
//! may have the same.

use std::collections::BTreeMap;

use super::error::ConfigError;

/// The label by which the other nodes hear of it: members have no other place for it.
const LABEL: &str = "shardloom.name";
/// The most characters; a host's name has at most as many.
const CHARACTERS_MAX: usize = 64;

/// Checks a name that was given.
///
/// # Errors
/// If it would not stand in a table or on a command line as it is, or reads as an id.
pub(crate) fn check(name: &str) -> Result<(), ConfigError> {
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    let is_id = name.len() == 16 && name.chars().all(|c| c.is_ascii_hexdigit());
    match plain && !is_id && (1..=CHARACTERS_MAX).contains(&name.len()) {
        true => Ok(()),
        false => Err(ConfigError::Name(name.to_owned())),
    }
}

/// The node's labels, with the name that it was given or its host's.
pub(crate) fn named(name: Option<&str>, mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    match name.map(str::to_owned).or_else(of_host) {
        Some(name) => labels.insert(LABEL.to_owned(), name),
        None => labels.remove(LABEL),
    };
    labels
}

/// The host's name, where the system tells it.
fn of_host() -> Option<String> {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(host.trim().to_owned()).filter(|host| check(host).is_ok())
}

/// Takes the name out of a member's labels; older builds have said none.
pub(crate) fn taken_from(labels: &mut BTreeMap<String, String>) -> String {
    labels.remove(LABEL).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_word_that_is_no_id() {
        for good in ["web-1", "db_2.example.org", "7"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["", "two words", "3f09b1c2d4e5f607", "a/b", "ümlaut", &"x".repeat(65)] {
            assert_eq!(check(bad), Err(ConfigError::Name(bad.to_owned())));
        }
    }

    #[test]
    fn the_name_travels_beside_the_labels() {
        let own = BTreeMap::from([("disk".to_owned(), "nvme".to_owned())]);
        let mut told = named(Some("web-1"), own.clone());
        assert_eq!((taken_from(&mut told), &told), ("web-1".to_owned(), &own));
        assert_eq!(taken_from(&mut told), "");
    }
}
