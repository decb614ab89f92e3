//! The classes and keys of a workload that runs a Wrangler project's Durable Objects.

use crate::digest::Digest;
use crate::environment::{qualify, split};
use crate::workload::WorkloadSpec;

/// The suffix that turns a Worker's name into that of its objects' workload.
pub const WORKLOAD_SUFFIX: &str = "-objects";
/// The number of hexadecimal digits in an object's ID.
pub const ID_DIGITS: usize = 64;
/// The number of digits before an ID's checksum. The format is defined in the SDK's `cloudflare/id.js`.
const UNIQUE_DIGITS: usize = 56;

/// The configuration value in which the build of a Wrangler project lists its classes, including deleted
/// ones. It is empty in a project that has only cron triggers.
const CLASSES_SETTING: &str = "SHARDLOOM_CLASSES";
/// The configuration value in which that build lists the cron expressions, if there are any.
const CRONS_SETTING: &str = "SHARDLOOM_CRONS";
/// The key that schedules cron triggers. It is defined in the SDK's `cloudflare/cron/names.js`.
pub const CRON_KEY: &str = "cron-triggers";

impl WorkloadSpec {
    /// Returns the names of the Durable Object classes.
    pub fn object_classes(&self) -> impl Iterator<Item = &str> {
        self.config.get(CLASSES_SETTING).into_iter().flat_map(|list| list.split_terminator(','))
    }

    pub fn has_durable_objects(&self) -> bool {
        self.config.contains_key(CLASSES_SETTING)
    }

    pub fn has_crons(&self) -> bool {
        self.config.contains_key(CRONS_SETTING)
    }
}

/// Returns the full name of the Worker whose objects a workload with this full name would hold.
pub fn worker_of(objects: &str) -> Option<String> {
    let (name, environment) = split(objects);
    name.strip_suffix(WORKLOAD_SUFFIX).map(|worker| qualify(worker, environment))
}

/// Returns whether a key has the form `CLASS/ID`, with the ID's correct checksum.
pub fn is_object_key(key: &str) -> bool {
    let Some((class, id)) = key.split_once('/') else { return false };
    let Some((unique, checksum)) = id.split_at_checked(UNIQUE_DIGITS) else { return false };
    let digest = Digest::compute(format!("{class}/{unique}").as_bytes());
    id.len() == ID_DIGITS && digest.to_string().starts_with(checksum)
}
