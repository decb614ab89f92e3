//! The manual's terms for API values, used in text output. JSON output keeps the API values.

use shardloom_api::nodes::NodeState;

/// Returns the display name of a node state.
pub(crate) fn node_state(state: NodeState) -> &'static str {
    if state == NodeState::Silent { "unreachable" } else { state.name() }
}

/// Returns the display name of the reason why a timer or message is waiting.
pub(crate) fn waits_for(value: &str) -> &str {
    match value {
        "person" => "operator",
        "date" => "due time",
        "older" => "older message",
        "room" => "disk space",
        "time" => "cluster time",
        "turn" => "execution",
        other => other,
    }
}

/// Returns the display name of a failed benchmark call's code.
pub(crate) fn bench_failure(code: &str) -> &str {
    if code == "given-up" { "canceled" } else { code }
}
