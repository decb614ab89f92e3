//! Operations on many objects of one model. Keys are independent, so each is checked separately.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

use super::linearize::{LinearizeError, linearize, linearize_strict};
use super::model::{Model, Operation};

/// Operations by key.
#[derive(Debug)]
pub struct History<M: Model> {
    keys: BTreeMap<String, Vec<Operation<M>>>,
}

impl<M: Model> Default for History<M> {
    fn default() -> Self {
        Self { keys: BTreeMap::new() }
    }
}

impl<M: Model> History<M> {
    pub fn record(&mut self, key: &str, operation: Operation<M>) {
        match self.keys.get_mut(key) {
            Some(operations) => operations.push(operation),
            None => drop(self.keys.insert(key.to_owned(), vec![operation])),
        }
    }

    /// Adds another client's operations.
    pub fn merge(&mut self, other: Self) {
        for (key, operations) in other.keys {
            self.keys.entry(key).or_default().extend(operations);
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.keys.keys().map(String::as_str)
    }

    pub fn operations(&self) -> impl Iterator<Item = &Operation<M>> {
        self.keys.values().flatten()
    }

    /// Checks that every key's operations are linearizable. The error names the first key that fails, and
    /// shows where the search got stuck.
    pub fn verify(&self) -> Result<()> {
        self.check(linearize)
    }

    /// Like [`History::verify`], but also enforces the cutoffs of pending operations.
    pub fn verify_strict(&self) -> Result<()> {
        self.check(linearize_strict)
    }

    fn check(&self, search: fn(&[Operation<M>]) -> Result<(), LinearizeError>) -> Result<()> {
        for (key, operations) in &self.keys {
            if let Err(error) = search(operations) {
                bail!("key {key:?}: {error}");
            }
        }
        Ok(())
    }
}
