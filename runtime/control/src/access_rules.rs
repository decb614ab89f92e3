//! Keeps a workload's [`AccessRules`] with its state.
//!
//! The invariant, from [`LASTING_RULES`]: only a deploy, a promotion or the deletion of the state makes a
//! workload admit a call that it refused. The node that proposes a deploy copies the rules that the deploy
//! does not state.

use std::collections::BTreeSet;
use std::sync::Arc;

use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::admission::AuthMode;

use crate::level::LASTING_RULES;
use crate::state::ControlState;
use crate::versions::Workload;

impl ControlState {
    /// Returns the rules that a change must keep, whether or not the workload is deployed.
    pub(crate) fn lasting_rules(&self, name: &str) -> AccessRules {
        match self.workloads.get(name) {
            Some(workload) if self.level() >= LASTING_RULES => {
                let labels = self.exclusions.required_by(name).cloned().unwrap_or_default();
                AccessRules::new(&workload.current.spec, labels)
            }
            _ => self.rules_left.get(name).cloned().unwrap_or_default(),
        }
    }

    /// Records the rules of an undeployed workload.
    pub(crate) fn leave_rules(&mut self, name: &str, rules: AccessRules) {
        if rules.is_default() {
            self.rules_left.remove(name);
        } else {
            self.rules_left.insert(name.to_owned(), rules);
        }
    }

    /// Returns the workloads that a gateway calls.
    pub(crate) fn gateway_targets(&self) -> BTreeSet<String> {
        let specs = self.workloads.values().map(|workload| &workload.current.spec);
        specs.flat_map(|spec| spec.invoked_workloads()).map(str::to_owned).collect()
    }

    /// Behind a gateway, `token` admits only tokens that name the workload. This makes that explicit for each
    /// of the `previous_targets` that has lost its last gateway.
    pub(crate) fn keep_named_tokens(&mut self, previous_targets: &BTreeSet<String>) {
        let named = AccessRules { callers: AuthMode::NamedToken, ..AccessRules::default() };
        for name in previous_targets.difference(&self.gateway_targets()) {
            if self.lasting_rules(name).callers != AuthMode::Token {
                continue;
            }
            if let Some(workload) = self.workloads.get_mut(name) {
                workload.restrict(&named);
            } else if let Some(rules) = self.rules_left.get_mut(name) {
                rules.keep(&named);
            }
        }
    }
}

impl Workload {
    /// Makes the running versions refuse every call that `rules` refuse.
    pub(crate) fn restrict(&mut self, rules: &AccessRules) {
        let canary = self.canary.as_mut().map(|canary| &mut canary.tried);
        for version in canary.into_iter().chain([&mut self.current]) {
            rules.restrict(&mut Arc::make_mut(version).spec);
        }
    }
}
