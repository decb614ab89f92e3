//! Commands that deploy, configure and remove workloads.

mod application;
mod application_guard;
mod consent;
pub(super) mod deploy;
pub(super) mod differences;
mod label_notice;
pub(super) mod promote;
pub(super) mod releases;
pub(super) mod rollback;
pub(super) mod secrets;
mod source_commit;
mod submission;
pub(super) mod undeploy;
pub mod watch;
pub(super) mod workloads;
