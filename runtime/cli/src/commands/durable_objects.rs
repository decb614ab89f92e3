//! Explains a key that is not that of a Durable Object, and how to find the intended one.

use anyhow::bail;
use shardloom_api::Code;
use shardloom_api::workloads::LIST;
use shardloom_protocol::durable_objects::{ID_DIGITS, is_object_key};
use shardloom_protocol::workload::WorkloadSpec;

use crate::client::{Client, ClientError};
use crate::global::Global;
use crate::shell::quote;

/// A key that the Worker could never reach: it has a name in place of an ID, or is mistyped.
pub(super) struct InvalidKey {
    problem: String,
    /// Instructions for finding the intended key.
    advice: String,
}

impl InvalidKey {
    /// Returns `None` if `key` is valid, or if `workload` does not run Durable Objects.
    pub(super) fn detect(client: &Client, workload: &str, key: &str) -> Option<InvalidKey> {
        if is_object_key(key) {
            return None;
        }
        let spec = deployed_spec(client, workload).filter(WorkloadSpec::has_durable_objects)?;
        let classes = Vec::from_iter(spec.object_classes());
        let (detail, advice) = if let Some(correct) = correct_key(&classes, key) {
            ("", format!("Its ID belongs to {correct}"))
        } else if resembles_id(key) {
            // The method `key` would take this ID for a name, and return the key of another object.
            let advice = format!("To list the keys, run `shardloom objects {workload}`");
            (": its ID is mistyped or belongs to an unknown class", advice)
        } else {
            let name = match (&classes[..], key.split_once('/')) {
                (_, Some((class, _))) if classes.contains(&class) => key.to_owned(),
                ([class], None) => format!("{class}/{key}"),
                _ => "CLASS/NAME".to_owned(),
            };
            let command = format!("shardloom call {workload} {} --method key", quote(&name));
            (", which has the form CLASS/ID", format!("To print the key for a name, run `{command}`"))
        };
        Some(InvalidKey { problem: format!("{key:?} is not the key of a Durable Object{detail}"), advice })
    }

    /// Returns a message with the problem, the command's `effect` and the advice.
    pub(super) fn explain(&self, effect: &str) -> String {
        format!("{}; {effect}. {}", self.problem, self.advice)
    }
}

/// Fails if `key` is an [`InvalidKey`].
///
/// This costs a request. Call it before a write, and after a read that found nothing.
pub(super) fn check_key(client: &Client, workload: &str, key: &str) -> anyhow::Result<()> {
    match InvalidKey::detect(client, workload, key) {
        Some(invalid) => bail!(invalid.explain("nothing was changed")),
        None => Ok(()),
    }
}

/// Fails if `workload` runs Durable Objects. Their rows belong to the SDK, and the program never reads them.
pub(super) fn check_row_edit(client: &Client, workload: &str, key: &str) -> anyhow::Result<()> {
    if !deployed_spec(client, workload).is_some_and(|spec| spec.has_durable_objects()) {
        return Ok(());
    }
    check_key(client, workload, key)?;
    bail!(
        "the rows of a Durable Object are not the program's storage; nothing was changed. Its key-value \
         storage is the table _cf_KV. To edit that, run `shardloom sql {workload} {} --write STATEMENT`",
        quote(key)
    )
}

/// Returns `None` after an error, because the command's own request reports an unreachable cluster or a
/// rejected token.
fn deployed_spec(client: &Client, workload: &str) -> Option<WorkloadSpec> {
    let deployed = client.read(&LIST).ok()?.value;
    deployed.into_iter().find(|other| other.name == workload).map(|found| found.spec)
}

/// Replaces the error of a request for one object if the key is at fault.
pub(super) fn explain_failure(
    global: &Global,
    workload: &str,
    key: &str,
    error: anyhow::Error,
) -> anyhow::Error {
    let may_be_missing = match error.downcast_ref() {
        Some(ClientError::Rejected { problem, .. }) => problem.is(Code::NotFound),
        other => other.is_none(),
    };
    // A backup can be read without a cluster.
    let client = global.client().ok().filter(|_| may_be_missing);
    client.and_then(|client| check_key(&client, workload, key).err()).unwrap_or(error)
}

/// Returns whether a key ends in most of an ID. UUIDs and SHA-1 digests, which are common names, are shorter.
fn resembles_id(key: &str) -> bool {
    let id = key.split_once('/').map_or(key, |(_, id)| id);
    id.bytes().filter(u8::is_ascii_hexdigit).count() >= ID_DIGITS * 3 / 4
}

/// Returns the key for a valid ID that has the wrong class, no class, uppercase digits or surrounding spaces.
fn correct_key(classes: &[&str], key: &str) -> Option<String> {
    let id = key.rsplit('/').next()?.trim().to_ascii_lowercase();
    classes.iter().map(|class| format!("{class}/{id}")).find(|key| is_object_key(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key of the name `lobby`.
    const KEY: &str = "Room/d4bd0706ef6d56dfd51913e471d7c975dbef7465d3f7c8e20acb5c478dfe12da";

    #[test]
    fn every_single_typo_invalidates_a_key() {
        assert!(is_object_key(KEY));
        for position in 0..KEY.len() {
            let (before, after) = KEY.split_at(position);
            let mut typos = vec![before.to_owned(), format!("{before}{}", &after[1..])];
            for character in (' '..='~').chain(['é']) {
                typos.push(format!("{before}{character}{after}"));
                typos.push(format!("{before}{character}{}", &after[1..]));
            }
            for typo in typos {
                assert_eq!(is_object_key(&typo), typo == KEY, "{typo}");
            }
        }
    }

    #[test]
    fn valid_id_identifies_its_class() {
        let classes = ["User", "Room"];
        for typo in
            [KEY.replace("Room", "User"), KEY.replace("Room/", ""), KEY.to_uppercase(), format!("{KEY}\r")]
        {
            assert_eq!(correct_key(&classes, &typo).as_deref(), Some(KEY));
        }
        assert_eq!(correct_key(&classes, "Room/lobby"), None);
    }
}
