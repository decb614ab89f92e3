//! Workload secrets, which are stored encrypted in the control log and decrypted only for guests.
//!
//! Each value has its own encryption key. Before an encrypted value is written, a majority of the members
//! store its key on disk. The others fetch the key when they notice that it is missing. Keys never appear in
//! a log, snapshot or backup, so a replaced or removed secret is unrecoverable once its key is deleted.

pub mod encryption;
mod keys;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use shardloom_control::WorkloadSecrets;
use shardloom_protocol::peer::rpc;
use shardloom_protocol::secret_keys::SecretKey;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

pub use self::keys::KeyFile;
use crate::cluster::ClusterClient;
use crate::problem::{Code, Problem};
use crate::view::warnings::missing_secret;

/// Time allowed for a peer to store or send keys.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// Decrypts secrets for guests.
pub struct Secrets {
    cluster: Arc<ClusterClient>,
    keys: Arc<KeyFile>,
}

impl Secrets {
    /// Missing keys are fetched from the peers of `cluster`.
    pub fn new(cluster: Arc<ClusterClient>) -> Secrets {
        Secrets { cluster, keys: Arc::default() }
    }

    /// Returns the keys stored on this node.
    pub fn keys(&self) -> &Arc<KeyFile> {
        &self.keys
    }

    /// Fails unless every secret can be decrypted. A guest that compares a credential with an absent secret
    /// could admit everyone.
    pub async fn ensure_values(&self, workload: &str, secrets: &WorkloadSecrets) -> Result<(), Problem> {
        match missing_secret(workload, secrets) {
            Some(message) => Err(Problem::new(Code::ShardUnavailable, message)),
            None => self.ensure_keys(workload, secrets).await,
        }
    }

    /// Fetches any missing keys for these secrets. Fails if no live node has one of them.
    pub async fn ensure_keys(&self, workload: &str, secrets: &WorkloadSecrets) -> Result<(), Problem> {
        let missing_ids = self.missing(secrets.present().map(|(_, secret)| secret.sealed.key));
        if missing_ids.is_empty() {
            return Ok(());
        }
        self.fetch(missing_ids).await;
        let name_if_key_missing = |(name, secret): (&String, &shardloom_control::Secret)| {
            self.keys.get(secret.sealed.key).is_none().then(|| name.clone())
        };
        let Some(name) = secrets.present().find_map(name_if_key_missing) else { return Ok(()) };
        let message = format!(
            "no live node has the encryption key for the secret {name:?} of {workload}: start the nodes \
             that are down, or set the secret again (`shardloom secrets set {workload} {name}`)"
        );
        Err(Problem::new(Code::ShardUnavailable, message))
    }

    /// Returns the configuration that a guest sees: `config`, overlaid with the decrypted secrets.
    pub fn overlay(
        &self,
        mut config: BTreeMap<String, String>,
        workload: &str,
        secrets: &WorkloadSecrets,
    ) -> Result<BTreeMap<String, String>, Problem> {
        config.extend(decrypt_all(&self.keys, workload, secrets)?);
        Ok(config)
    }

    /// Returns the IDs of the keys that this node lacks.
    pub fn missing(&self, ids: impl Iterator<Item = u64>) -> Vec<u64> {
        ids.filter(|id| self.keys.get(*id).is_none()).collect()
    }

    /// Requests keys from each live peer in turn until none is missing.
    pub async fn fetch(&self, mut missing_ids: Vec<u64>) {
        let view = self.cluster.view();
        for peer in view.live_nodes().filter(|node| *node != view.this_node) {
            let (request, deadline) = (rpc::Keys(missing_ids.clone()), Instant::now() + PEER_TIMEOUT);
            let Ok(keys) = self.cluster.rpc(peer, TrafficClass::Control, request, deadline).await else {
                continue;
            };
            if let Err(reason) = self.store(keys).await {
                tracing::warn!(reason, "failed to store encryption keys for secrets");
            }
            missing_ids.retain(|id| self.keys.get(*id).is_none());
            if missing_ids.is_empty() {
                return;
            }
        }
    }

    /// Persists keys on this node's disk.
    pub async fn store(&self, new_keys: Vec<SecretKey>) -> Result<(), String> {
        let keys = Arc::clone(&self.keys);
        let store_result = tokio::task::spawn_blocking(move || keys.add(&new_keys)).await;
        store_result.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

/// Fails if a key is wrong, or was deleted because its secret has just been replaced.
fn decrypt_all(
    keys: &KeyFile,
    workload: &str,
    secrets: &WorkloadSecrets,
) -> Result<BTreeMap<String, String>, Problem> {
    let mut values = BTreeMap::new();
    for (name, secret) in secrets.present() {
        let owner = secret.inherited_from.as_deref().unwrap_or(workload);
        let key = keys.get(secret.sealed.key);
        let Some(value) = key.and_then(|key| encryption::decrypt(&key, owner, name, &secret.sealed)) else {
            let message = format!(
                "cannot decrypt the secret {name:?} of {workload}. If this persists, set it again \
                 (`shardloom secrets set {owner} {name}`)"
            );
            return Err(Problem::new(Code::ShardUnavailable, message));
        };
        values.insert(name.clone(), value);
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use shardloom_control::Secret;

    use super::*;

    #[test]
    fn undecryptable_secret_is_not_omitted() {
        let key = encryption::generate_key().unwrap();
        let sealed = encryption::encrypt(&key, "shop", "API_KEY", "hunter2").unwrap();
        let secret = Secret { sealed, since: 1, inherited_from: None };
        let secrets = WorkloadSecrets { changed: 1, by_name: [("API_KEY".to_owned(), secret)].into() };
        let problem = decrypt_all(&KeyFile::default(), "shop", &secrets).unwrap_err();
        assert!(problem.detail.contains("secrets set shop API_KEY"), "{}", problem.detail);
    }
}
