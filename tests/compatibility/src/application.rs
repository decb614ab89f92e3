//! A recorded node with the application of the `app` template: a gateway, its files and two classes.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;
use shardloom_harness::HttpClient;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::http::Reply;

use crate::backup::pack_backup;
use crate::nodes::{pack_nodes, single_node, start_cluster};

/// The subdirectory of a recording that holds this node. Builds before format level 11 have none.
pub const APPLICATION: &str = "application";
const HOST: &str = "site.localhost";
const PASSWORD: &str = "correct horse";

/// Creates and deploys the project with the binary under test, and saves the node and its backup in
/// `destination`.
pub(crate) fn record_application(destination: &Path) -> Result<()> {
    let mut cluster = start_cluster(single_node()?)?;
    let (cli, project) = (cluster.command_line(), cluster.directory().join("site"));
    let status =
        cli.command(&["new", "site", "--template=app"])?.current_dir(cluster.directory()).status()?;
    ensure!(status.success(), "`shardloom new` failed: {status}");
    let status = Command::new("npm").arg("install").current_dir(&project).status()?;
    ensure!(status.success(), "npm install failed: {status}");
    cli.run(&["deploy", &project.to_string_lossy()])?;
    post(&cli, "register", "ada")?.ensure_ok()?;
    pack_backup(&cluster, destination)?;
    pack_nodes(&mut cluster, destination)
}

/// Checks that the gateway serves its files, and that the recorded user can log in.
pub fn verify_application(cli: &CommandLine) -> Result<()> {
    let http = HttpClient::new();
    let get = |path: &str| http.request("GET", format!("{}{path}", cli.servers[0])).header("host", HOST);
    let page = get("/").send()?.ensure_ok()?.text();
    ensure!(page.contains("<html"), "the page is {page}");
    let login = post(cli, "login", "ada")?.ensure_ok()?;
    let cookie = login.header("set-cookie").split(';').next().unwrap_or_default();
    let user = get("/api/me").header("cookie", cookie).send()?.ensure_ok()?.text();
    ensure!(user == r#"{"user":"ada"}"#, "the session belongs to {user}");
    let direct_call = format!("{}/v1/call/site-account/ada?method=attemptLogin", cli.servers[0]);
    let status = http.request("POST", direct_call).send()?.status;
    ensure!(status == 401, "a call that bypassed the gateway returned {status}");
    Ok(())
}

fn post(cli: &CommandLine, route: &str, user: &str) -> Result<Reply> {
    let http = HttpClient::new();
    let request = http.request("POST", format!("{}/api/{route}", cli.servers[0])).header("host", HOST);
    request.json(&json!({ "user": user, "password": PASSWORD })).send()
}
