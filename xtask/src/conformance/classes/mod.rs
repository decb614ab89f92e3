//! The suite for classes. `client` calls a deployed class, and the other modules have the cases.

mod calls;
mod client;
mod effects;
mod sockets;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};
use shardloom_harness::cluster::Cluster;

use self::client::ClassClient;
use super::results::{Column, Table};

/// A built class.
pub(super) struct ClassGuest {
    pub(super) language: &'static str,
    pub(super) component: PathBuf,
}

type Check = fn(&ClassClient<'_>) -> Result<()>;

const CASES: [(&str, Check); 16] = [
    ("declared settings", calls::declared_settings),
    ("arguments and results", calls::arguments_and_results),
    ("invalid requests", calls::invalid_requests),
    ("failures roll back", calls::failures),
    ("internal methods", calls::internal_methods),
    ("authorize and caller", calls::authorization),
    ("resident fields", calls::resident_fields),
    ("timers", effects::timers),
    ("messages and queries between languages", effects::messages_and_queries),
    ("subscriptions", effects::subscriptions),
    ("interrupts", effects::interrupts),
    ("socket messages", sockets::messages),
    ("rejected sockets", sockets::rejections),
    ("closed sockets", sockets::closes),
    ("failed socket hooks", sockets::failed_hooks),
    ("subscriptions over sockets", sockets::subscriptions),
];

/// Returns the name of a language's workload and component.
pub(super) fn workload(language: &str) -> String {
    format!("conformance-class-{language}")
}

/// Deploys the classes, and runs every case against each of them.
pub(super) fn run(cluster: &Cluster, guests: &[ClassGuest]) -> Result<Table> {
    let workloads: Vec<String> = guests.iter().map(|guest| workload(guest.language)).collect();
    let clients = guests.iter().map(|guest| deploy(cluster, guest, &workloads).context(guest.language));
    let clients: Vec<_> = clients.collect::<Result<_>>()?;
    let columns = guests.iter().zip(&clients).map(|(guest, client)| Column {
        language: guest.language,
        style: "class",
        results: CASES.iter().map(|(_, check)| check(client)).collect(),
    });
    Ok(Table { cases: CASES.map(|(name, _)| name).into(), columns: columns.collect() })
}

/// Deploys a class twice: with the CLI and grants for all `workloads`, and through the HTTP API with nothing
/// but the component's digest.
fn deploy<'a>(cluster: &'a Cluster, guest: &ClassGuest, workloads: &'a [String]) -> Result<ClassClient<'a>> {
    let client = ClassClient { cluster, workload: workload(guest.language), workloads };
    let grants =
        workloads.iter().flat_map(|name| [format!("--grant=call:{name}"), format!("--grant=ask:{name}")]);
    let grants: Vec<String> = grants.collect();
    let flags: Vec<&str> = grants.iter().map(String::as_str).collect();
    cluster.deploy_file(&guest.component, &client.with_grants().workload, &flags)?;
    let digest: String =
        Sha256::digest(fs::read(&guest.component)?).iter().map(|byte| format!("{byte:02x}")).collect();
    cluster.put_workload(0, &client.workload, &digest)?.ensure_ok()?;
    Ok(client)
}
