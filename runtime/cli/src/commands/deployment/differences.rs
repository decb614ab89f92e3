//! Reports how a deploy differs from the previous version.

use std::fmt::Write;

use shardloom_api::text::escape_line;
use shardloom_api::workloads::{Deploy, Difference, SettingChange, VersionChange};

use crate::output;

/// The setting name of the component itself. It is not reported, because changing it is the purpose of a
/// deploy.
const COMPONENT: &str = "component";
/// The settings that a workload keeps unless a deploy changes them, so that their removal is deliberate.
const INHERITED: [&str; 10] = [
    "callers",
    "history",
    "host-only",
    "key-limit",
    "pool",
    "pool-function",
    "pool-prefix",
    "require-label",
    "shard-function",
    "state-scope",
];

/// Prints a deploy's notes and changed settings, if any, to standard error, because scripts read standard
/// output.
pub(crate) fn print(deployment: &Deploy, is_release: bool) {
    deployment.notes.iter().for_each(output::print_stderr);
    if let Some(message) = format_deploy(deployment, is_release) {
        output::print_stderr(message);
    }
}

/// Formats the settings that a rollback changed. Returns `None` if only the component changed.
pub(crate) fn format_rollback(version_change: &VersionChange) -> Option<String> {
    let settings: Vec<String> = version_change
        .differences
        .iter()
        .filter(|difference| difference.setting != COMPONENT)
        .map(format_difference)
        .collect();
    let header = format!("changes from version {}:\n  ", version_change.before);
    (!settings.is_empty()).then(|| header + &settings.join("\n  "))
}

fn format_deploy(deployment: &Deploy, is_release: bool) -> Option<String> {
    let Deploy { name, version, .. } = deployment;
    let (against, differences) =
        (deployment.against.filter(|_| !deployment.unchanged)?, deployment.differences.as_ref()?);
    if differences.is_empty() {
        return Some(format!("version {version} has the same component and settings as version {against}"));
    }
    let settings: Vec<&Difference> =
        differences.iter().filter(|difference| difference.setting != COMPONENT).collect();
    if settings.is_empty() {
        return None;
    }
    let mut message = format!("changes from version {against}:");
    for difference in &settings {
        let _ = write!(message, "\n  {}", format_difference(difference));
    }
    let is_inherited = |setting: &str| INHERITED.iter().any(|name| setting.starts_with(name));
    let is_lost = |one: &&Difference| one.change == SettingChange::Removed && !is_inherited(&one.setting);
    // The settings of a release come from its manifests, and a rollback of one workload would split it.
    if !is_release && settings.iter().any(is_lost) {
        let _ = write!(
            message,
            "\nDeploys do not inherit these settings. To keep one, pass it every time or add it to \
             shardloom.toml. Run `shardloom rollback {name}` to return to version {against}"
        );
    }
    Some(message)
}

fn format_difference(difference: &Difference) -> String {
    let escape = |text: &Option<String>| text.as_deref().map(|text| escape_line(text).into_owned());
    let (setting, before, after) =
        (escape_line(&difference.setting), escape(&difference.before), escape(&difference.after));
    match (&difference.change, before.as_deref(), after.as_deref()) {
        (SettingChange::Removed, None | Some("yes"), _) => format!("{setting} removed"),
        (SettingChange::Removed, Some(before), _) => format!("{setting} removed (was {before})"),
        (SettingChange::Added, _, None | Some("yes")) => format!("{setting} added"),
        (SettingChange::Added, _, Some(after)) => format!("{setting} added: {after}"),
        (_, Some(before), Some(after)) => format!("{setting} changed from {before} to {after}"),
        _ => format!("{setting} changed"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn format_reply(reply: Value) -> Option<String> {
        format_deploy(&serde_json::from_value(reply).unwrap(), false)
    }

    #[test]
    fn reports_each_changed_setting() {
        let reply = json!({ "name": "shop", "version": 3, "against": 2, "differences": [
            { "setting": "component", "change": "changed", "before": "a", "after": "b" },
            { "setting": "config tone", "change": "removed" },
            { "setting": "config a\nlog in again: \u{1b}[31m", "change": "removed" },
            { "setting": "config size", "change": "changed" },
            { "setting": "limit deadline_ms", "change": "removed", "before": "100" },
            { "setting": "key-from", "change": "changed", "before": "path:1", "after": "header:x" },
            { "setting": "reuse", "change": "removed", "before": "yes" },
            { "setting": "require-label disk", "change": "added", "after": "nvme" },
        ] });
        let expected = "changes from version 2:
  config tone removed
  config a\\nlog in again: \\u{1b}[31m removed
  config size changed
  limit deadline_ms removed (was 100)
  key-from changed from path:1 to header:x
  reuse removed
  require-label disk added: nvme
Deploys do not inherit these settings. To keep one, pass it every time or add it to shardloom.toml. \
Run `shardloom rollback shop` to return to version 2";
        assert_eq!(format_reply(reply).as_deref(), Some(expected));
    }

    #[test]
    fn silent_without_setting_changes() {
        let component_change =
            json!([{ "setting": "component", "change": "changed", "before": "a", "after": "b" }]);
        assert_eq!(
            format_reply(json!({ "version": 2, "against": 1, "differences": component_change })),
            None
        );
        assert_eq!(format_reply(json!({ "version": 1, "against": null, "differences": null })), None);
        assert_eq!(format_reply(json!({ "version": 2 })), None);
        let unchanged_output = format_reply(json!({ "version": 2, "against": 1, "differences": [] }));
        assert!(unchanged_output.unwrap().contains("the same component and settings as version 1"));
    }
}
