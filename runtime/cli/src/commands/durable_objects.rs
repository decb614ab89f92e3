//! The classes and keys of the workload that runs a Wrangler project's Durable Objects.

use anyhow::bail;
use shardloom_api::workloads::LIST;
use shardloom_protocol::workload::WorkloadSpec;

use crate::client::Client;
use crate::shell::quote;

/// The configuration value in which the build of a Wrangler project lists its classes, including deleted
/// ones.
const CLASSES_SETTING: &str = "SHARDLOOM_CLASSES";
/// The number of hexadecimal digits in an object's ID.
const ID_DIGITS: usize = 64;

/// Returns the Durable Object classes of `old` that `new` lacks.
pub(super) fn lost_classes<'a>(old: &'a WorkloadSpec, new: &WorkloadSpec) -> impl Iterator<Item = &'a str> {
    classes(old).filter(|class| classes(new).all(|other| other != *class))
}

pub(super) fn has_classes(spec: &WorkloadSpec) -> bool {
    classes(spec).next().is_some()
}

/// Fails if `workload` runs Durable Objects, and `key` has a name in place of an ID. The Worker could never
/// reach data under that key.
pub(super) fn check_key(client: &Client, workload: &str, key: &str) -> anyhow::Result<()> {
    let is_id = |id: &str| id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    if key.split_once('/').is_some_and(|(_, id)| is_id(id)) {
        return Ok(());
    }
    // The command's own request reports an unreachable cluster or a rejected token.
    let Ok(deployed) = client.read(&LIST) else { return Ok(()) };
    let found = deployed.value.iter().find(|other| other.name == workload);
    let classes = Vec::from_iter(found.into_iter().flat_map(|found| classes(&found.spec)));
    let name = match (&classes[..], key.split_once('/')) {
        ([], _) => return Ok(()),
        (_, Some((class, _))) if classes.contains(&class) => key.to_owned(),
        ([class], None) => format!("{class}/{key}"),
        _ => "CLASS/NAME".to_owned(),
    };
    bail!(
        "{key:?} is not the key of a Durable Object, which has the form CLASS/ID; nothing was changed. To print \
         the key for a name, run `shardloom call {workload} {} --method key`",
        quote(&name)
    )
}

fn classes(spec: &WorkloadSpec) -> impl Iterator<Item = &str> {
    spec.config.get(CLASSES_SETTING).into_iter().flat_map(|list| list.split(','))
}
