//! A recorded node with the Wrangler project in `handlers/wrangler`. Its object has values, SQL and a pending
//! alarm.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::READY_TIMEOUT;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::{HttpClient, artefacts, until};

use crate::backup::pack_backup;
use crate::nodes::{pack_nodes, single_node, start_cluster};

/// The subdirectory of a recording that holds this node. Builds before format level 11 have none.
pub const WRANGLER: &str = "wrangler";
const OBJECTS: &str = "notes-objects";

/// Deploys the project with the binary under test, and saves the node and its backup in `destination`.
pub(crate) fn record_wrangler(destination: &Path) -> Result<()> {
    let mut cluster = start_cluster(single_node()?)?;
    let (cli, project) = (cluster.command_line(), cluster.directory().join("notes"));
    fs::create_dir(&project)?;
    for file in fs::read_dir(artefacts::workspace().join("tests/compatibility/handlers/wrangler"))? {
        let file = file?;
        fs::copy(file.path(), project.join(file.file_name()))?;
    }
    cli.run(&["deploy", &project.to_string_lossy()])?;
    request(&cli, "POST", "grün")?;
    request(&cli, "PUT", "")?;
    cli.run(&["pause", OBJECTS])?;
    expect(&request(&cli, "GET", "")?, &["grün"], 0)?;
    pack_backup(&cluster, destination)?;
    pack_nodes(&mut cluster, destination)
}

/// Checks that the object has its state, runs its alarm once, and accepts a write.
pub fn verify_wrangler(cli: &CommandLine) -> Result<()> {
    expect(&request(cli, "GET", "")?, &["grün"], 0)?;
    cli.run(&["resume", OBJECTS])?;
    until("the alarm to run", READY_TIMEOUT, || expect(&request(cli, "GET", "")?, &["grün"], 1))?;
    expect(&request(cli, "POST", "blau")?, &["grün", "blau"], 1)
}

fn expect(state: &Value, notes: &[&str], alarms: u32) -> Result<()> {
    let last = format!("{} 1970-01-01T00:00:00.000Z 18446744073709551616 0,255", notes[notes.len() - 1]);
    let expected = json!({ "notes": notes, "last": last, "alarms": alarms, "hasAlarm": alarms == 0 });
    ensure!(*state == expected, "the object has {state}, not {expected}");
    Ok(())
}

fn request(cli: &CommandLine, method: &'static str, body: &str) -> Result<Value> {
    let http = HttpClient::new();
    let request = http.request(method, format!("{}/", cli.servers[0])).header("host", "notes.localhost");
    request.body(body).send()?.ensure_ok()?.json()
}
