//! Selects the protocol rules that are enabled.

use shardloom_sharding::protocol::rules::{Rule, Rules};

/// All rules except at most one. Tests use it to show that each rule is necessary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleSet(pub Option<Rule>);

impl Rules for RuleSet {
    fn is_enabled(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }
}
