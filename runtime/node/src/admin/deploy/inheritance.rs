//! Fills in the settings that a deploy omits and that belong to the workload's state: its placement and its
//! [access rules](AccessRules).

use shardloom::access::path_segments;
use shardloom::problem::{Code, Problem};
use shardloom::view::View;
use shardloom_api::manifest::{InheritedField, Manifest};
use shardloom_control::Labels;
use shardloom_control::level::{LASTING_RULES, POOLS};
use shardloom_host::{DeclaredSettings, recorded_scope};
use shardloom_protocol::access_rules::AccessRules;
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::layout::PoolLayout;
use shardloom_protocol::workload::{StateScope, WorkloadKind, WorkloadSpec};

use super::differences::differences;
use crate::admin::state::usage;
use crate::server::NodeServer;

/// A deploy with all its settings.
pub(super) struct ResolvedDeploy {
    pub(super) spec: WorkloadSpec,
    pub(super) labels: Labels,
    /// Notes on the settings that the deploy did not choose.
    pub(super) notes: Vec<String>,
}

/// Completes the manifest, whose component has the contents `component`.
pub(super) async fn resolve(
    server: &NodeServer,
    view: &View,
    name: &str,
    manifest: &Manifest,
    component: &[u8],
) -> Result<ResolvedDeploy, Problem> {
    let declared = DeclaredSettings::from_component(component);
    let declared = declared.map_err(|error| Problem::new(Code::BadRequest, error.to_string()))?;
    let (mut spec, mut notes) = (manifest.spec.clone(), Vec::new());
    if !spec.is_gateway() && !manifest.states(InheritedField::StateScope) {
        spec.state_scope = scope(server, view, name, recorded_scope(component)).await;
    }
    if !spec.is_gateway() && !manifest.states(InheritedField::ShardFunction) {
        spec.shard_function = usage::current_placement(view, name).and_then(|now| now.layout.shard_function);
        notes.extend(spec.shard_function.map(|digest| {
            format!(
                "{name} keeps its shard function {digest}. To use the built-in one, pass --shard-function built-in"
            )
        }));
    }
    spec.pools = pools(view, name, manifest, &spec);
    spec.placement()
        .check_pools(name, &view.pools)
        .map_err(|reason| Problem::new(Code::BadRequest, reason))?;
    let (mut labels, existing_rules) =
        (manifest.require_labels.clone(), stated_rules(server, view, name).await);
    if let Some(rules) = &existing_rules {
        let stated_spec = spec.clone();
        inherit_rules(manifest, rules.clone(), &mut spec, &mut labels);
        notes.extend(kept_rules_note(name, &stated_spec, &manifest.require_labels, &spec, &labels));
        if manifest.canary.is_some() {
            check_canary(name, rules, &spec)?;
        }
    } else if !manifest.states(InheritedField::Callers) {
        spec.callers = first_callers(server, view, name, &spec)?;
        notes.extend((spec.callers == AuthMode::Local).then(|| {
            format!(
                "{name} admits calls without a token only from a node's own machine. To choose, pass --callers"
            )
        }));
    }
    if view.format_level >= LASTING_RULES && !declared.host_only().is_empty() {
        spec.stated_host_only = Some(spec.host_only.clone());
    }
    declared.apply(&mut spec);
    Ok(ResolvedDeploy { spec, labels, notes })
}

/// Completes the deploy's pools. The workload keeps its shard count in each pool that it already uses, and
/// takes all shards of the others.
fn pools(view: &View, name: &str, manifest: &Manifest, spec: &WorkloadSpec) -> PoolLayout {
    let stated = manifest.states(InheritedField::Pools).then_some(&spec.pools);
    if spec.is_gateway() {
        return stated.cloned().unwrap_or_default();
    }
    let placement = usage::current_placement(view, name).filter(|now| now.kind() != WorkloadKind::Gateway);
    let current = placement.map(|placement| placement.layout.pools);
    let jurisdictions = spec.has_durable_objects() && view.format_level >= POOLS;
    let rule = PoolLayout { jurisdictions, ..stated.or(current).cloned().unwrap_or_default() };
    rule.with_shard_counts(&view.pools, |name, pool| match current {
        Some(current) if current.may_use(name) => current.shard_count(name, pool),
        _ => pool.shard_count(),
    })
}

/// Chooses the scope for a deploy that states none. `recorded` is that of the component's project.
async fn scope(server: &NodeServer, view: &View, name: &str, recorded: Option<StateScope>) -> StateScope {
    let placement = usage::current_placement(view, name).filter(|now| now.kind() != WorkloadKind::Gateway);
    // The oldest backups hold rows of undeployed workloads without a placement, and all of them have shard
    // scope.
    let restored = view.restores.last_for_workload(name).map(|_| StateScope::Shard);
    let (existing, preferred) = match placement {
        Some(placement) => (Some(placement.state_scope), recorded.unwrap_or(placement.state_scope)),
        None => (restored, recorded.unwrap_or(StateScope::Object)),
    };
    let Some(existing) = existing.filter(|existing| *existing != preferred) else { return preferred };
    let usage = usage::collect_usage(server, view, name).await;
    if usage.with_state.is_empty() && usage.unknown.is_empty() { preferred } else { existing }
}

/// Returns the workload's rules. A version from below level 12 does not record which internal methods a
/// deploy has stated, so they are taken to be those that its code does not declare.
async fn stated_rules(server: &NodeServer, view: &View, name: &str) -> Option<AccessRules> {
    let mut rules = view.access_rules(name)?;
    if let Some(current) = view.workloads.get(name).filter(|_| !rules.host_only.is_empty())
        && current.spec.stated_host_only.is_none()
        && let Ok(component) = server.guests.bytes(&current.spec.component).await
        && let Ok(declared) = DeclaredSettings::from_component(&component)
    {
        rules.host_only = &rules.host_only - declared.host_only();
    }
    Some(rules)
}

fn inherit_rules(manifest: &Manifest, rules: AccessRules, spec: &mut WorkloadSpec, labels: &mut Labels) {
    let AccessRules { callers, key_limits, mut host_only, require_labels, classes: _ } = rules;
    if !manifest.states(InheritedField::Callers) {
        spec.callers = callers;
    }
    if !manifest.states(InheritedField::HostOnly) {
        // No request to an HTTP component could match the others.
        host_only.retain(|target| spec.http.is_none() || path_segments(target).is_some());
        spec.host_only = host_only;
    }
    if !manifest.states(InheritedField::KeyLimits) && !spec.is_gateway() {
        spec.key_limits = key_limits;
    }
    if !manifest.states(InheritedField::RequireLabels) && !spec.is_gateway() {
        *labels = require_labels;
    }
}

/// Describes the rules that a version has in addition to its own, if there are any.
pub(crate) fn kept_rules_note(
    name: &str,
    own: &WorkloadSpec,
    own_labels: &Labels,
    actual: &WorkloadSpec,
    labels: &Labels,
) -> Option<String> {
    let flags = differences(own, own_labels, actual, labels).into_iter().map(|difference| {
        match (difference.setting.as_str(), difference.after.unwrap_or_default()) {
            ("callers", value) => format!("--callers {value}"),
            (setting, value) if setting.starts_with("require-label") => format!("--{setting}={value}"),
            (setting, _) => format!("--{setting}"),
        }
    });
    let flags = Vec::from_iter(flags).join(", ");
    (!flags.is_empty()).then(|| {
        format!(
            "{name} keeps its access rules: {flags}. To change one, deploy with another value or with --clear"
        )
    })
}

/// Cancelling a canary must admit no further callers, so a canary has the rules of the whole workload.
fn check_canary(name: &str, rules: &AccessRules, spec: &WorkloadSpec) -> Result<(), Problem> {
    let flag = if spec.callers != rules.callers {
        "--callers"
    } else if spec.key_limits != rules.key_limits {
        "--key-limit"
    } else if spec.host_only != rules.host_only {
        "--host-only"
    } else {
        return Ok(());
    };
    let detail = format!("a canary of {name} cannot change {flag}, because it applies to the whole workload");
    Err(Problem::new(Code::Refused, detail))
}

/// Returns the callers of a workload that has no rules yet.
fn first_callers(
    server: &NodeServer,
    view: &View,
    name: &str,
    spec: &WorkloadSpec,
) -> Result<AuthMode, Problem> {
    if spec.is_gateway() || server.http.get().is_some_and(|http| http.open_by_default) {
        return Ok(AuthMode::Open);
    }
    if view.format_level < LASTING_RULES {
        let detail = format!(
            "choose who may call {name}: pass --callers token, or --callers open. The default, `local`, needs all \
             nodes to be upgraded"
        );
        return Err(Problem::new(Code::Refused, detail));
    }
    Ok(AuthMode::Local)
}
