//! `shardloom secrets`: manages workload settings whose values are never displayed.

mod application;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use shardloom_api::secrets::{CHANGE, LIST, Secret, SecretsChange};
use shardloom_api::text::decode;
use shardloom_api::workloads;
use shardloom_protocol::durable_objects::worker_of;

use crate::application_members::ApplicationFlag;
use crate::client::{Client, LONG_TIMEOUT};
use crate::gateway_links::GatewayLinks;
use crate::global::Global;
use crate::output::print_stderr;
use crate::table::{Align, Table};
use crate::waiting::WaitReporter;

/// Maximum size of a value to read. The cluster's own limit is lower.
const VALUE_BYTES_MAX: u64 = 1 << 20;
const NO_SECRET_NAME: &str = "pass the name of the secret";

/// Manage the secrets of a workload or an application.
///
/// Handlers read secrets in the same way as configuration values. Secret values are never shown to users.
/// Changing a secret replaces the running instances, so the next call reads the new value.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom secrets set shop db-password
  shardloom secrets set shop api-key --file api-key.txt
  shardloom secrets set --app tracker@staging api-key
  shardloom secrets list shop
  shardloom secrets remove shop api-key")]
pub struct Secrets {
    #[command(subcommand)]
    action: SecretsAction,
}

#[derive(Subcommand)]
enum SecretsAction {
    /// Create or update a secret.
    ///
    /// The value is read from a prompt, standard input or `--file`. One trailing newline is removed.
    ///
    /// `--app` sets the secret for each workload of an application. In the directory of its project, that
    /// includes the workloads that are not deployed yet.
    #[command(
        override_usage = "shardloom secrets set [OPTIONS] <WORKLOAD|--app <APPLICATION>> <NAME>",
        after_help = "Examples:
  shardloom secrets set shop api-key --file api-key.txt
  shardloom secrets set --app tracker api-key"
    )]
    Set {
        /// Workload name. The workload does not have to be deployed yet.
        workload: Option<String>,
        /// Secret name. A secret overrides a configuration value with the same name.
        #[arg(required_unless_present = "app", conflicts_with = "app")]
        name: Option<String>,
        #[command(flatten)]
        application: ApplicationFlag,
        /// Read the value from this file.
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// List secrets without their values.
    #[command(after_help = "Examples:
  shardloom secrets list shop
  shardloom secrets list --app tracker")]
    List {
        /// Workload name.
        #[arg(required_unless_present = "app", conflicts_with = "app")]
        workload: Option<String>,
        #[command(flatten)]
        application: ApplicationFlag,
    },
    /// Remove secrets.
    #[command(
        override_usage = "shardloom secrets remove [OPTIONS] <WORKLOAD|--app <APPLICATION>> <NAMES>...",
        after_help = "Examples:
  shardloom secrets remove shop api-key
  shardloom secrets remove --app tracker api-key"
    )]
    Remove {
        /// Workload name.
        workload: Option<String>,
        /// Names of the secrets to remove.
        #[arg(required_unless_present = "app")]
        names: Vec<String>,
        #[command(flatten)]
        application: ApplicationFlag,
    },
}

impl Secrets {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let output = global.output();
        // `--app` takes the place of the workload, so the first argument is then the name of a secret.
        match self.action {
            SecretsAction::Set { workload: first, name, application, file } => {
                let first = first.context(NO_SECRET_NAME)?;
                if let Some(app) = application.app {
                    return application::set(global, &client, &app, &first, file.as_deref());
                }
                let (workload, name) = (first, name.context(NO_SECRET_NAME)?);
                let value = read_value(file.as_deref(), &name)?;
                let set = BTreeMap::from([(name.clone(), value)]);
                let change = SecretsChange { set, ..SecretsChange::default() };
                let response = client.request(&CHANGE, &workload, &(), &change, LONG_TIMEOUT)?;
                note_scope(&client, &workload, &name);
                output.print(&response.json, || format!("set secret {name} for {workload}\n"))
            }
            SecretsAction::List { workload, application } => {
                if let Some(app) = application.app {
                    return application::list(global, &client, &app);
                }
                let workload = workload.unwrap_or_default();
                let secrets = client.read_resource(&LIST, &workload)?;
                own_secret_links(&client, &workload).suggest_showing_application(&workload, "secrets");
                output.print(&secrets.json, || match secrets.value.is_empty() {
                    true => format!("{workload} has no secrets\n"),
                    false => table(secrets.value),
                })
            }
            SecretsAction::Remove { workload: first, names, application } => {
                let first = first.context(NO_SECRET_NAME)?;
                if let Some(app) = application.app {
                    let names = names.into_iter().chain([first]).collect();
                    return application::remove(global, &client, &app, &names);
                }
                let workload = first;
                let change =
                    SecretsChange { remove: names.iter().cloned().collect(), ..SecretsChange::default() };
                let response = client.request(&CHANGE, &workload, &(), &change, LONG_TIMEOUT)?;
                GatewayLinks::read(&client, &workload).suggest_application(&workload);
                output.print(&response.json, || {
                    format!("removed secret(s) {} from {workload}\n", names.join(", "))
                })
            }
        }
    }
}

/// Points out a workload name that may be mistyped, an overridden value, and the parts of an application that
/// have their own secrets.
fn note_scope(client: &Client, workload: &str, secret: &str) {
    let Ok(deployed) = client.read(&workloads::LIST).map(|list| list.value) else { return };
    match deployed.iter().find(|other| other.name == workload) {
        None => print_stderr(format!(
            "shardloom: warning: {workload} is not deployed; the secret applies once it is"
        )),
        Some(current) if current.spec.config.contains_key(secret) => {
            print_stderr(format!(
                "shardloom: warning: the secret overrides the configuration value {secret}"
            ));
        }
        Some(_) => {}
    }
    own_secret_links(client, workload).suggest_application(workload);
}

/// Returns the links to the workloads that have their own secrets. Durable Objects read their Worker's.
fn own_secret_links(client: &Client, workload: &str) -> GatewayLinks {
    let mut links = GatewayLinks::read(client, workload);
    links.targets.retain(|target| worker_of(target).as_deref() != Some(workload));
    links
}

/// Reads the value from the file, a terminal prompt, or standard input.
fn read_value(file: Option<&Path>, name: &str) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    match file {
        Some(path) => {
            let display_path = || path.display().to_string();
            let file = std::fs::File::open(path).with_context(display_path)?;
            file.take(VALUE_BYTES_MAX).read_to_end(&mut bytes).with_context(display_path)?;
        }
        None if io::stdin().is_terminal() => {
            bytes = rpassword::prompt_password(format!("Value for {name} (input is hidden): "))?.into_bytes();
        }
        None => {
            let _wait = WaitReporter::new("reading the value from standard input");
            io::stdin().lock().take(VALUE_BYTES_MAX).read_to_end(&mut bytes)?;
        }
    }
    let text = decode(&bytes)
        .context("the value is not valid text; encode it as base64 and decode it in the handler")?;
    let value = strip_newline(&text);
    ensure!(
        !value.is_empty(),
        "the value is empty; enter it at the prompt, pass --file, or pipe it to standard input"
    );
    if value != value.trim() {
        print_stderr(
            "shardloom: warning: the value starts or ends with whitespace, which is part of the secret",
        );
    }
    Ok(value.to_owned())
}

/// Strips the trailing newline that editors and `echo` add.
fn strip_newline(text: &str) -> &str {
    let line = text.strip_suffix('\n').unwrap_or(text);
    line.strip_suffix('\r').unwrap_or(line)
}

fn table(secrets: Vec<Secret>) -> String {
    let mut table = Table::new(&[("NAME", Align::Left), ("UPDATED", Align::Left)]);
    for secret in secrets {
        table.row([secret.name.clone(), format_update(&secret)]);
    }
    table.to_string()
}

fn format_update(secret: &Secret) -> String {
    if secret.missing { "missing".to_owned() } else { secret.since.display() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_one_trailing_newline() {
        for (text, value) in [("a", "a"), ("a\n", "a"), ("a\r\n", "a"), ("a\n\n", "a\n"), (" a ", " a ")] {
            assert_eq!(strip_newline(text), value, "{text:?}");
        }
    }
}
