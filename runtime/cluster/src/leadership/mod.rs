//! Leader state outside the pure core, and the cluster status that the leader broadcasts to all nodes.

pub mod earlier_leaders;
pub mod inputs;
pub mod status;
