//! Admin operations that span nodes, called by the [admin API](crate::ingress::admin_api).
//!
//! | topic | modules |
//! |---|---|
//! | workloads | [`deploy`], [`versions`], [`releases`], [`undeploy`], [`secrets`], [`components`] |
//! | state | [`backup`] and restore, [`state`] and its deletion, [`operations`], [`repair`] |
//! | shard placement | [`load`], [`plans`], [`shard_sizes`], [`weigh`] |
//! | tokens | `expired_tokens`, [`rescue_token`] |
//! | cluster health | [`status`] |

pub mod backup;
pub mod components;
pub mod deploy;
pub(crate) mod expired_tokens;
pub mod fence;
pub mod guard;
pub mod load;
pub mod operations;
pub mod plans;
pub mod releases;
pub mod repair;
pub mod rescue_token;
pub mod reshard;
pub mod secrets;
pub mod shard_sizes;
pub mod state;
pub mod status;
pub mod undeploy;
pub mod versions;
pub mod weigh;
