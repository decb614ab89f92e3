//! Whether this node can run the deployed workloads.

/// A node's ability to run the deployed workloads, compared with the other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum ComponentReadiness {
    /// The node has not tried to compile every running component since it started.
    #[default]
    Starting,
    /// No other node can run more workloads.
    Ready,
    /// Another node can run more workloads.
    Behind,
}

impl ComponentReadiness {
    pub(crate) fn is_starting(self) -> bool {
        self == ComponentReadiness::Starting
    }

    /// Returns the reason why the node is not ready, if there is one.
    pub(crate) fn unready_reason(self) -> Option<&'static str> {
        match self {
            ComponentReadiness::Starting => Some("deployed components are still being compiled"),
            ComponentReadiness::Behind => Some(
                "the node has not compiled a deployed component that other nodes can run: see its log, or \
                 `shardloom status`",
            ),
            ComponentReadiness::Ready => None,
        }
    }
}
