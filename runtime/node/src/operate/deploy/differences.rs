//! What sets a version of a workload apart from the one that it follows, setting by setting: a deploy says
//! everything anew, so whatever it leaves out is gone.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use shardloom_api::workloads::{Difference, SettingChange};
use shardloom_control::Labels;
use shardloom_protocol::workload::{Bodies, Reuse, WorkloadSpec};

/// The value of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Setting {
    Open(String),
    Secret(String),
}

impl Setting {
    fn shown(&self) -> Option<String> {
        match self {
            Setting::Open(value) => Some(value.clone()),
            Setting::Secret(_) => None,
        }
    }
}

/// In what a version and its labels differ from those before, by name.
pub fn differences(before: (&WorkloadSpec, &Labels), after: (&WorkloadSpec, &Labels)) -> Vec<Difference> {
    let (before, after) = (settings(before), settings(after));
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let differs = names.into_iter().filter_map(|name| {
        let (old, new) = (before.get(name), after.get(name));
        let change = match (old, new) {
            (None, _) => SettingChange::Added,
            (_, None) => SettingChange::Removed,
            (old, new) if old != new => SettingChange::Changed,
            _ => return None,
        };
        let shown = |setting: Option<&Setting>| setting.and_then(Setting::shown);
        Some(Difference { setting: name.clone(), change, before: shown(old), after: shown(new) })
    });
    differs.collect()
}

/// All that is set, by name.
fn settings((spec, labels): (&WorkloadSpec, &Labels)) -> BTreeMap<String, Setting> {
    let WorkloadSpec { component, shard_function, config, limits, http, grants, .. } = spec;
    let mut all = BTreeMap::from([("component".to_owned(), Setting::Open(component.to_string()))]);
    let mut open = |name: String, value: String| drop(all.insert(name, Setting::Open(value)));
    if let Some(function) = shard_function {
        open("shard-function".into(), function.to_string());
    }
    for setting in spec.settings() {
        match setting.flag {
            flag if setting.may_repeat => open(format!("{flag} {}", setting.value), "yes".into()),
            flag @ "timeout" => open(flag.into(), format!("{} ms", setting.value)),
            flag => open(flag.into(), setting.value),
        }
    }
    if let Some(http) = http {
        open("key-from".into(), http.key_from.to_string());
        if http.reuse == Reuse::Always {
            open("reuse".into(), "yes".into());
        }
        if http.bodies == Bodies::Streamed {
            open("stream".into(), "yes".into());
        }
    }
    // Limits are a plain structure of numbers: this cannot fail, and a limit that is added is there by
    // itself.
    if let Ok(Value::Object(limits)) = serde_json::to_value(limits) {
        for (name, value) in limits.into_iter().filter(|(_, value)| !value.is_null()) {
            open(format!("limit {name}"), value.to_string());
        }
    }
    for grant in grants {
        open(format!("grant {grant}"), "yes".into());
    }
    for (name, value) in labels {
        open(format!("require-label {name}"), value.clone());
    }
    for (name, value) in config {
        all.insert(format!("config {name}"), Setting::Secret(value.clone()));
    }
    all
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
        WorkloadSpec { config: pairs(config), ..WorkloadSpec::of(Digest([1; 32])) }
    }

    /// Each difference in a line, as `setting change before after`.
    fn told(before: (&WorkloadSpec, &Labels), after: (&WorkloadSpec, &Labels)) -> Vec<String> {
        let line = |one: Difference| {
            let values = [one.before, one.after].map(|value| value.unwrap_or_else(|| "-".into()));
            format!("{} {:?} {}", one.setting, one.change, values.join(" "))
        };
        differences(before, after).into_iter().map(line).collect()
    }

    #[test]
    fn whatever_a_later_deploy_leaves_out_is_told() {
        let full = WorkloadSpec {
            shard_function: Some(Digest([2; 32])),
            limits: WorkloadLimits { deadline_ms: Some(100), ..WorkloadLimits::default() },
            http: Some(HttpSpec {
                key_from: "path:1".parse().unwrap(),
                reuse: Reuse::Always,
                bodies: Bodies::Streamed,
            }),
            grants: vec!["http:example.org:443".parse().unwrap()],
            ..spec(&[("tone", "calm")])
        };
        let (labels, none) = (pairs(&[("disk", "nvme")]), Labels::new());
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
        assert_eq!(told((&full, &labels), (&spec(&[]), &none)), expected);
        assert_eq!(told((&full, &labels), (&full, &labels)), [""; 0]);
    }

    #[test]
    fn a_value_of_the_configuration_is_never_shown() {
        let none = Labels::new();
        let before = spec(&[("key", "old-secret"), ("same", "1")]);
        let after = spec(&[("key", "new-secret"), ("more", "secret"), ("same", "1")]);
        let found = differences((&before, &none), (&after, &none));
        let changes: Vec<(&str, SettingChange)> =
            found.iter().map(|one| (one.setting.as_str(), one.change)).collect();
        assert_eq!(changes, [("config key", SettingChange::Changed), ("config more", SettingChange::Added)]);
        assert!(!serde_json::to_string(&found).unwrap().contains("secret"));
    }
}
