//! Compares a workload version with its predecessor, setting by setting.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use shardloom_api::workloads::{Difference, SettingChange};
use shardloom_control::Labels;
use shardloom_protocol::workload::{BodyMode, InstanceReuse, WorkloadSpec};

#[derive(Debug, Clone, PartialEq, Eq)]
enum SettingValue {
    Plain(String),
    Secret(String),
}

impl SettingValue {
    fn visible_value(&self) -> Option<String> {
        match self {
            SettingValue::Plain(value) => Some(value.clone()),
            SettingValue::Secret(_) => None,
        }
    }
}

/// Returns the differences between two versions and their labels, sorted by setting name.
pub fn differences(
    before: &WorkloadSpec,
    labels_before: &Labels,
    after: &WorkloadSpec,
    labels_after: &Labels,
) -> Vec<Difference> {
    let (before, after) = (settings(before, labels_before), settings(after, labels_after));
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed_settings = names.into_iter().filter_map(|name| {
        let (old, new) = (before.get(name), after.get(name));
        let change = match (old, new) {
            (None, _) => SettingChange::Added,
            (_, None) => SettingChange::Removed,
            (old, new) if old != new => SettingChange::Changed,
            _ => return None,
        };
        let visible = |setting: Option<&SettingValue>| setting.and_then(SettingValue::visible_value);
        Some(Difference { setting: name.clone(), change, before: visible(old), after: visible(new) })
    });
    changed_settings.collect()
}

/// Returns all settings by name.
fn settings(spec: &WorkloadSpec, labels: &Labels) -> BTreeMap<String, SettingValue> {
    let WorkloadSpec { component, shard_function, config, limits, http, grants, .. } = spec;
    let mut values = BTreeMap::from([("component".to_owned(), SettingValue::Plain(component.to_string()))]);
    let mut insert = |name: String, value: String| drop(values.insert(name, SettingValue::Plain(value)));
    if let Some(function) = shard_function {
        insert("shard-function".into(), function.to_string());
    }
    // The list of settings omits this value, but it is not what a deploy without the flag gets.
    insert("callers".into(), spec.callers.to_string());
    for setting in spec.settings() {
        match setting.flag {
            flag if setting.may_repeat => insert(format!("{flag} {}", setting.value), "yes".into()),
            flag @ "resident" => insert(flag.into(), "yes".into()),
            flag @ "timeout" => insert(flag.into(), format!("{} ms", setting.value)),
            flag => insert(flag.into(), setting.value),
        }
    }
    if let Some(http) = http {
        insert("key-from".into(), http.key_from.to_string());
        if http.reuse == InstanceReuse::Always {
            insert("reuse".into(), "yes".into());
        }
        if http.bodies == BodyMode::Streamed {
            insert("stream".into(), "yes".into());
        }
    }
    // Limits are a plain struct of numbers, so this cannot fail, and new limits are included automatically.
    if let Ok(Value::Object(limits)) = serde_json::to_value(limits) {
        for (name, value) in limits.into_iter().filter(|(_, value)| !value.is_null()) {
            insert(format!("limit {name}"), value.to_string());
        }
    }
    for grant in grants {
        insert(format!("grant {grant}"), "yes".into());
    }
    for (name, value) in labels {
        insert(format!("require-label {name}"), value.clone());
    }
    for (name, value) in config {
        values.insert(format!("config {name}"), SettingValue::Secret(value.clone()));
    }
    values
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;
    use shardloom_protocol::workload::{HttpSpec, WorkloadLimits};

    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn spec(config: &[(&str, &str)]) -> WorkloadSpec {
        WorkloadSpec { config: pairs(config), ..WorkloadSpec::new(Digest([1; 32])) }
    }

    /// Formats each difference as `setting change before after`.
    fn diff_lines(
        before: &WorkloadSpec,
        labels_before: &Labels,
        after: &WorkloadSpec,
        labels_after: &Labels,
    ) -> Vec<String> {
        let line = |difference: Difference| {
            let values =
                [difference.before, difference.after].map(|value| value.unwrap_or_else(|| "-".into()));
            format!("{} {:?} {}", difference.setting, difference.change, values.join(" "))
        };
        differences(before, labels_before, after, labels_after).into_iter().map(line).collect()
    }

    #[test]
    fn omitted_settings_are_reported() {
        let full_spec = WorkloadSpec {
            shard_function: Some(Digest([2; 32])),
            limits: WorkloadLimits { deadline_ms: Some(100), ..WorkloadLimits::default() },
            http: Some(HttpSpec {
                key_from: "path:1".parse().unwrap(),
                reuse: InstanceReuse::Always,
                bodies: BodyMode::Streamed,
            }),
            grants: vec!["http:example.org:443".parse().unwrap()],
            ..spec(&[("tone", "calm")])
        };
        let (labels, no_labels) = (pairs(&[("disk", "nvme")]), Labels::new());
        let function = Digest([2; 32]);
        let expected = [
            "config tone Removed - -".to_owned(),
            "grant http:example.org:443 Removed yes -".to_owned(),
            "key-from Removed path:1 -".to_owned(),
            "limit deadline_ms Removed 100 -".to_owned(),
            "require-label disk Removed nvme -".to_owned(),
            "reuse Removed yes -".to_owned(),
            format!("shard-function Removed {function} -"),
            "stream Removed yes -".to_owned(),
        ];
        assert_eq!(diff_lines(&full_spec, &labels, &spec(&[]), &no_labels), expected);
        assert_eq!(diff_lines(&full_spec, &labels, &full_spec, &labels), [""; 0]);
    }

    #[test]
    fn config_values_are_hidden() {
        let no_labels = Labels::new();
        let before = spec(&[("key", "old-secret"), ("same", "1")]);
        let after = spec(&[("key", "new-secret"), ("more", "secret"), ("same", "1")]);
        let diff = differences(&before, &no_labels, &after, &no_labels);
        let changes: Vec<(&str, SettingChange)> =
            diff.iter().map(|difference| (difference.setting.as_str(), difference.change)).collect();
        assert_eq!(changes, [("config key", SettingChange::Changed), ("config more", SettingChange::Added)]);
        assert!(!serde_json::to_string(&diff).unwrap().contains("secret"));
    }
}
