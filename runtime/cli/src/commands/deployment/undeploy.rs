//! `shardloom undeploy`: removes a workload or an application.

mod application;

use clap::Args;
use indicatif::HumanBytes;
use shardloom_api::Code;
use shardloom_api::workloads::{STATE, State, UNDEPLOY, UndeployQuery};
use shardloom_api::{messages, secrets, timers};

use super::consent::with_consent;
use crate::application_members::{ApplicationFlag, Members};
use crate::client::{Client, ClientError, LONG_TIMEOUT, SHORT_TIMEOUT};
use crate::gateway_links::GatewayLinks;
use crate::global::Global;
use crate::operation_client;
use crate::prompt::PromptMode;

/// Maximum number of messages and timers counted for the confirmation prompt, which is one page of each list.
const LISTED_MAX: usize = 1_000;
const ALL_STATE: &str = "all of its state";

/// Remove a workload or an application.
///
/// Later calls to the workload fail. Its state and access rules are kept for the next deploy with the same
/// name, unless you pass `--delete-state`. Its versions are discarded, so you cannot roll back to them.
///
/// `--app` removes the gateway first, and then its current and former workloads. It keeps those that other
/// workloads use.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom undeploy word-count
  shardloom undeploy word-count --delete-state
  shardloom undeploy --app tracker@staging --delete-state")]
pub struct Undeploy {
    /// Workload name.
    #[arg(required_unless_present = "app", conflicts_with = "app")]
    name: Option<String>,
    #[command(flatten)]
    application: ApplicationFlag,
    /// Permanently delete the workload's state. This also works if the workload is already undeployed.
    #[arg(long)]
    delete_state: bool,
    /// Do not prompt for confirmation. A script needs this to undeploy an application, or a workload that a
    /// gateway calls.
    #[arg(long, short)]
    yes: bool,
}

impl Undeploy {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let since = if self.delete_state { read_index(&client)? } else { None };
        if let Some(name) = &self.application.app {
            return self.run_application(global, &client, &Members::read(&client, name)?, since);
        }
        let name = self.name.as_deref().unwrap_or_default();
        let mode = PromptMode::detect(self.yes);
        let mut links = GatewayLinks::read(&client, name);
        // The data of an undeployed application is not under its gateway's name either.
        if !links.is_gateway
            && let Ok(Some(members)) = Members::find(&client, name, &[])
        {
            links.targets = members.names().into_iter().filter(|member| member != name).collect();
        }
        if self.delete_state {
            // A script does not wait for every shard to be counted.
            let state = if mode == PromptMode::Interactive {
                describe_state(&client, name)?
            } else {
                ALL_STATE.to_owned()
            };
            mode.guard(&format!(
                "This undeploys {name} and permanently deletes {state}. Its secrets{} are deleted too, and so are \
                 the messages that it has yet to deliver, such as those to a fenced workload. A deploy or \
                 rollback cannot recover the data.",
                describe_secrets(&client, name)
            ))?;
        } else if links.is_gateway {
            mode.guard(&format!(
                "This discards all versions of the gateway {name}, with their files. A rollback cannot recover \
                 them."
            ))?;
        }
        let response = with_consent(self.yes, |force| {
            let query = UndeployQuery { delete_state: self.delete_state, since, expect: None, force };
            client.request(&UNDEPLOY, name, &query, &(), LONG_TIMEOUT)
        })?;
        global.output().print(&response.json, || match response.value.rows_deleted {
            Some(rows) => format!("undeployed {name} and deleted {rows} row(s) of state"),
            None if links.is_gateway => format!("undeployed {name}"),
            None => format!("undeployed {name}; its state was kept"),
        })?;
        links.suggest_application(name);
        Ok(())
    }
}

/// Reads the index that keeps a delayed deletion from deleting what a later deploy or restore has created.
fn read_index(client: &Client) -> Result<Option<u64>, ClientError> {
    match operation_client::list(client) {
        // A token that is limited to some workloads cannot read the index.
        Err(ClientError::Rejected { problem, .. }) if problem.is(Code::Forbidden) => Ok(None),
        list => Ok(list?.index),
    }
}

/// Describes what would be permanently deleted.
fn describe_state(client: &Client, name: &str) -> anyhow::Result<String> {
    let state = client.read_resource(&STATE, name)?.value;
    Ok(format_state_size(&state) + &describe_pending_calls(client, name))
}

/// Returns the names of the secrets in parentheses, or nothing if none can be listed.
fn describe_secrets(client: &Client, name: &str) -> String {
    let response = client.request(&secrets::LIST, name, &(), &(), SHORT_TIMEOUT);
    let secrets = response.map(|list| list.value).unwrap_or_default();
    let names = Vec::from_iter(secrets.into_iter().map(|secret| secret.name));
    if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) }
}

/// Describes the messages and timers that would be deleted with the state. Omits any that cannot be
/// listed.
fn describe_pending_calls(client: &Client, name: &str) -> String {
    let messages = |dead_letters| {
        let query = messages::MessageListQuery {
            given_up: dead_letters,
            limit: Some(LISTED_MAX),
            ..Default::default()
        };
        let page = client.request(&messages::LIST, name, &query, &(), SHORT_TIMEOUT).ok();
        page.map_or((0, false), |page| (page.value.messages.len(), page.value.more))
    };
    let ((pending_count, has_more), (dead_letters, more_dead_letters)) = (messages(false), messages(true));
    let query = timers::TimerListQuery { limit: Some(LISTED_MAX), ..Default::default() };
    let timers = client.request(&timers::LIST, name, &query, &(), SHORT_TIMEOUT).ok();
    let timers = timers.map_or((0, false), |page| (page.value.timers.len(), page.value.more));
    let describe = |label, (count, has_more): (usize, bool)| {
        (count > 0).then(|| format!("{count}{} {label}", if has_more { " or more" } else { "" }))
    };
    let messages = describe("message(s)", (pending_count + dead_letters, has_more || more_dead_letters));
    match (messages, describe("timer(s)", timers)) {
        (Some(messages), Some(timers)) => format!(", including {messages} and {timers}"),
        (Some(some), None) | (None, Some(some)) => format!(", including {some}"),
        (None, None) => String::new(),
    }
}

/// Formats the size of a workload's state.
fn format_state_size(state: &State) -> String {
    let State { bytes, shards, unknown_shards, .. } = state;
    let unknown = match unknown_shards {
        0 => String::new(),
        unknown => format!(" plus an unknown amount on {unknown} shard(s) that did not respond"),
    };
    format!("{} of state on {shards} shard(s){unknown}", HumanBytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_state_size() {
        let state = |unknown_shards| State { name: String::new(), bytes: 3 << 20, shards: 7, unknown_shards };
        assert_eq!(format_state_size(&state(0)), "3.00 MiB of state on 7 shard(s)");
        assert!(format_state_size(&state(2)).contains("on 2 shard(s) that did not respond"));
    }
}
