//! Workload secrets. They are encrypted, and their keys are in no log, snapshot or backup. Each node stores
//! the keys separately.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::outcome::ControlRejection;

/// Maximum number of secrets per workload. Like configuration values, each is passed to all of the workload's
/// guests.
pub const SECRETS_MAX: usize = 100;
/// Maximum total size of a workload's encrypted secrets and their names. This matches the limit for its
/// configuration, because both are in the control state.
pub const SECRETS_BYTES_MAX: usize = 64 << 10;
pub const SECRET_NAME_BYTES_MAX: usize = 255;

/// An encrypted value.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedValue {
    /// The id of the encryption key, which is used for no other value.
    pub key: u64,
    /// The ciphertext.
    pub bytes: Vec<u8>,
}

impl SealedValue {
    /// Stands for a value that a restored workload had, and that no backup contains.
    pub const MISSING: SealedValue = SealedValue { key: 0, bytes: Vec::new() };

    /// A ciphertext is never empty, because it ends with a tag.
    pub fn is_missing(&self) -> bool {
        self.bytes.is_empty()
    }
}

impl fmt::Debug for SealedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealed({:016x})", self.key)
    }
}

/// A secret of a workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    pub sealed: SealedValue,
    /// The index of the entry that set the secret.
    pub since: u64,
    /// The workload for which the secret was set and encrypted, if another one inherits it.
    #[serde(skip)]
    pub inherited_from: Option<String>,
}

/// The secrets of one workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadSecrets {
    /// Identifies the last change of the secrets. Guests that started under another one have outdated values.
    pub changed: u64,
    pub by_name: BTreeMap<String, Secret>,
}

impl WorkloadSecrets {
    /// Returns the secrets that have a value.
    pub fn present(&self) -> impl Iterator<Item = (&String, &Secret)> {
        self.by_name.iter().filter(|(_, secret)| !secret.sealed.is_missing())
    }

    /// Returns the names of the secrets that must be set or removed before the workload runs.
    pub fn missing(&self) -> impl Iterator<Item = &String> {
        self.by_name.iter().filter(|(_, secret)| secret.sealed.is_missing()).map(|(name, _)| name)
    }
}

/// All secrets, by workload. A workload can have secrets without being deployed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    of: BTreeMap<String, Arc<WorkloadSecrets>>,
}

impl Secrets {
    /// Returns the secrets of one workload.
    pub fn for_workload(&self, workload: &str) -> Arc<WorkloadSecrets> {
        self.of.get(workload).cloned().unwrap_or_default()
    }

    /// Returns the secrets of `workload` together with those of `source`. Of two with one name, the newer
    /// counts.
    pub fn with_inherited(&self, workload: &str, source: &str) -> Arc<WorkloadSecrets> {
        let (mut secrets, inherited) = (self.for_workload(workload), self.for_workload(source));
        let combined = Arc::make_mut(&mut secrets);
        // The greater index would stay the same when the other workload loses its last secret.
        combined.changed ^= inherited.changed.rotate_left(u64::BITS / 2);
        for (name, secret) in &inherited.by_name {
            if combined.by_name.get(name).is_none_or(|own| own.since < secret.since) {
                let secret = Secret { inherited_from: Some(source.to_owned()), ..secret.clone() };
                combined.by_name.insert(name.clone(), secret);
            }
        }
        secrets
    }

    /// Returns the secrets of all workloads that have a value.
    pub fn all(&self) -> impl Iterator<Item = &Secret> {
        self.of.values().flat_map(|secrets| secrets.present().map(|(_, secret)| secret))
    }

    /// Sets and removes secrets of a workload. [`SealedValue::MISSING`] replaces no existing value. Fails
    /// without changing anything if a secret to remove does not exist, or if a limit would be exceeded.
    pub(crate) fn change(
        &mut self,
        workload: &str,
        index: u64,
        set: BTreeMap<String, SealedValue>,
        remove: &BTreeSet<String>,
    ) -> Result<(), ControlRejection> {
        let reject = |reason: String| Err(ControlRejection::Secrets { reason });
        let mut by_name = self.for_workload(workload).by_name.clone();
        for name in remove {
            if by_name.remove(name).is_none() {
                return reject(format!(
                    "{workload} has no secret {name:?}: list its secrets with `shardloom secrets list \
                     {workload}`"
                ));
            }
        }
        for (name, sealed) in set {
            if !sealed.is_missing() || !by_name.contains_key(&name) {
                by_name.insert(name, Secret { sealed, since: index, inherited_from: None });
            }
        }
        if by_name.len() > SECRETS_MAX {
            return reject(format!(
                "{workload} would have {} secrets; the limit is {SECRETS_MAX}",
                by_name.len()
            ));
        }
        let bytes: usize = by_name.iter().map(|(name, secret)| name.len() + secret.sealed.bytes.len()).sum();
        if bytes > SECRETS_BYTES_MAX {
            return reject(format!(
                "the secrets of {workload} would total {bytes} bytes; the limit is {SECRETS_BYTES_MAX}"
            ));
        }
        if by_name.is_empty() {
            self.remove_workload(workload);
        } else {
            self.of.insert(workload.to_owned(), Arc::new(WorkloadSecrets { changed: index, by_name }));
        }
        Ok(())
    }

    /// Removes the secrets of a workload whose state is deleted.
    pub(crate) fn remove_workload(&mut self, workload: &str) {
        self.of.remove(workload);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(bytes: usize) -> SealedValue {
        SealedValue { key: 1, bytes: vec![0; bytes] }
    }

    fn set(secrets: &mut Secrets, name: &str, bytes: usize) -> Result<(), ControlRejection> {
        secrets.change("w", 7, BTreeMap::from([(name.to_owned(), sealed(bytes))]), &BTreeSet::new())
    }

    #[test]
    fn rejected_change_has_no_effect() {
        let mut secrets = Secrets::default();
        set(&mut secrets, "a", 10).unwrap();
        let before = secrets.clone();
        assert!(set(&mut secrets, "b", SECRETS_BYTES_MAX).is_err());
        let removed_names = BTreeSet::from(["a".to_owned(), "x".to_owned()]);
        assert!(secrets.change("w", 8, BTreeMap::new(), &removed_names).is_err());
        assert_eq!(secrets, before);
        secrets.change("w", 8, BTreeMap::new(), &BTreeSet::from(["a".to_owned()])).unwrap();
        assert_eq!(secrets, Secrets::default());
    }

    #[test]
    fn missing_value_replaces_nothing_and_is_replaced() {
        let mut secrets = Secrets::default();
        let missing = |secrets: &Secrets| Vec::from_iter(secrets.for_workload("w").missing().cloned());
        set(&mut secrets, "a", 10).unwrap();
        let required = ["a", "b"].map(|name| (name.to_owned(), SealedValue::MISSING));
        secrets.change("w", 8, required.into(), &BTreeSet::new()).unwrap();
        assert_eq!(missing(&secrets), ["b"]);
        set(&mut secrets, "b", 10).unwrap();
        assert!(missing(&secrets).is_empty());
    }

    #[test]
    fn secret_count_is_limited() {
        let mut secrets = Secrets::default();
        for number in 0..SECRETS_MAX {
            set(&mut secrets, &number.to_string(), 1).unwrap();
        }
        assert!(set(&mut secrets, "one more", 1).is_err());
        set(&mut secrets, "0", 2).unwrap();
    }
}
