//! The `[env.NAME]` tables of `shardloom.toml`.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde::{Deserialize, Serialize};
use shardloom_protocol::admission::{AuthMode, HostName, KeyLimit};
use shardloom_protocol::environment::{DEFAULT, Links, is_valid_environment};
use shardloom_protocol::grant::Grant;
use shardloom_protocol::origin::Origin;

use crate::deploy_options::DeployOptions;
use crate::duration::{Retention, Timeout};

/// The deploy options that an environment can override. None of them affects a build or the layout of state,
/// so all environments run the same components.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct EnvironmentOptions {
    hosts: Vec<HostName>,
    origins: Option<Vec<Origin>>,
    grants: Option<Vec<Grant>>,
    callers: Option<AuthMode>,
    key_limits: Option<Vec<KeyLimit>>,
    timeout: Option<Timeout>,
    history: Option<Retention>,
    limits: BTreeMap<String, u64>,
    config: BTreeMap<String, String>,
    pub(crate) links: Links,
    /// The overrides for listed workloads, by the name of their directory.
    pub(crate) workloads: BTreeMap<String, EnvironmentOptions>,
}

impl EnvironmentOptions {
    pub(crate) fn check(&self, name: &str) -> anyhow::Result<()> {
        ensure!(
            is_valid_environment(name),
            "invalid environment name {name:?}: use letters, digits, `-`, `_` and `.`. The options of the \
             {DEFAULT} environment belong in [deploy]"
        );
        for (directory, options) in &self.workloads {
            ensure!(
                options.workloads.is_empty(),
                "[env.{name}.workloads.{directory}] cannot have `workloads`"
            );
        }
        Ok(())
    }

    /// Returns the overrides for a listed workload. They include the environment's `config` and `links`, so
    /// that one entry redirects the whole application.
    pub(crate) fn for_listed(&self, directory_name: &str) -> EnvironmentOptions {
        let mut own = self.workloads.get(directory_name).cloned().unwrap_or_default();
        own.config = self.config.clone().into_iter().chain(own.config).collect();
        own.links = self.links.clone().into_iter().chain(own.links).collect();
        own
    }

    /// Merges tables by key, and replaces other values. Hosts are never inherited.
    pub(crate) fn apply(self, options: &mut DeployOptions) {
        options.hosts = self.hosts;
        if let Some(origins) = self.origins {
            options.origins = origins;
        }
        if let Some(grants) = self.grants {
            options.grants = grants;
        }
        options.callers = self.callers.or(options.callers.take());
        options.key_limits = self.key_limits.or(options.key_limits.take());
        options.timeout = self.timeout.or(options.timeout.take());
        options.history = self.history.or(options.history.take());
        options.limits.extend(self.limits);
        options.config.extend(self.config);
        options.links.extend(self.links);
    }
}
