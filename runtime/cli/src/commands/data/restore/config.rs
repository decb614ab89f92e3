//! Restores the cluster settings and the weigher from a backup.
//!
//! Values that an operator has already set in the new cluster are kept.

use std::collections::BTreeMap;

use anyhow::Context;
use shardloom_api::settings::{self, Setting, Value};
use shardloom_api::weigher::{self, Choice};
use shardloom_backup::manifest::BackupManifest;

use crate::client::{Client, LONG_TIMEOUT, SHORT_TIMEOUT};

/// The setting that is chosen when a cluster is created.
const REPLICAS: &str = "replicas";

/// Result of restoring the settings and the weigher.
#[derive(Debug, Default)]
pub(crate) struct RestoredConfig {
    /// Settings that were changed to the backup's value.
    pub(crate) set: BTreeMap<String, String>,
    /// Messages about the values that were not restored.
    pub(crate) skipped: Vec<String>,
    /// The error, if setting or running the weigher failed.
    pub(crate) weigher_error: Option<anyhow::Error>,
}

/// Restores the settings and the weigher. A weigher failure is returned in the result, so that it blocks
/// nothing else.
pub(crate) fn restore_config(client: &Client, manifest: &BackupManifest) -> anyhow::Result<RestoredConfig> {
    let mut config = choose_settings(&manifest.settings, &client.read(&settings::SHOW)?.value);
    if !config.set.is_empty() {
        let set = config.set.iter().map(|(name, value)| (name.clone(), Value::Text(value.clone())));
        client.request(&settings::SET, "", &(), &set.collect(), SHORT_TIMEOUT)?;
    }
    let built_in = manifest.built_in_weigher.as_deref().filter(|_| manifest.weigher.is_none());
    let built_in = built_in.map(|name| name.parse().context("invalid weigher in the backup")).transpose()?;
    let backup_weigher =
        Choice { component: manifest.weigher, built_in, config: manifest.weigher_config.clone() };
    if backup_weigher == Choice::default() {
        return Ok(config);
    }
    let current = client.read(&weigher::SHOW)?.value;
    let names = (
        backup_weigher.component.map(|one| one.to_string()),
        backup_weigher.built_in.map(|one| one.to_string()),
    );
    match (current.component, current.built_in) {
        (None, None) => {
            config.weigher_error =
                client.request(&weigher::SET, "", &(), &backup_weigher, LONG_TIMEOUT).err().map(Into::into);
        }
        current_names if current_names == names && current.config == backup_weigher.config => {}
        _ => config.skipped.push("kept this cluster's weigher; the backup has a different one".into()),
    }
    Ok(config)
}

/// Decides which settings to take from the backup and which to keep.
fn choose_settings(backup: &BTreeMap<String, String>, current_settings: &[Setting]) -> RestoredConfig {
    let mut config = RestoredConfig::default();
    for (name, value) in backup {
        let Some(current) = current_settings.iter().find(|setting| setting.name == *name) else {
            config.skipped.push(format!("skipped unknown setting {name}; the backup has {value}"));
            continue;
        };
        // Never lower the replica count, which would make the restored data less durable.
        let reduces_replicas = name == REPLICAS && number(value) < number(&current.text);
        if current.text == *value {
            continue;
        }
        if current.text == current.default_text && !reduces_replicas {
            config.set.insert(name.clone(), value.clone());
        } else {
            config.skipped.push(format!("kept {name} at {}; the backup has {value}", current.text));
        }
    }
    config
}

fn number(text: &str) -> u64 {
    text.parse().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_overrides_and_replica_count() {
        let setting = |name: &str, text: &str, default: &str| Setting {
            name: name.into(),
            text: text.into(),
            default_text: default.into(),
            ..Setting::default()
        };
        let current = [
            setting("replicas", "3", "3"),
            setting("move_rate", "32MiB/s", "32MiB/s"),
            setting("cool_down", "1m", "5m"),
            setting("levelling", "off", "on"),
        ];
        let backup = |values: &[(&str, &str)]| {
            let values = values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            choose_settings(&values.collect(), &current)
        };
        let config = backup(&[
            ("move_rate", "64MiB/s"),
            ("cool_down", "9m"),
            ("levelling", "off"),
            ("replicas", "1"),
            ("odd", "1"),
        ]);
        assert_eq!(config.set, BTreeMap::from([("move_rate".to_owned(), "64MiB/s".to_owned())]));
        assert_eq!(config.skipped.len(), 3, "{:?}", config.skipped);
        assert_eq!(backup(&[("replicas", "5")]).set.len(), 1);
    }
}
