//! `shardloom undeploy`: a workload goes.

use clap::Args;
use indicatif::HumanBytes;
use shardloom_api::Code;
use shardloom_api::workloads::{STATE, State, UNDEPLOY, UndeployQuery};
use shardloom_api::{messages, timers};

use super::client::{Client, ClientError, QUICK, SLOW};
use super::global::Global;
use super::operation_client;
use super::question::{self, Reader};

/// Messages and timers that are counted before they are deleted: one page of each list.
const LISTED_MAX: usize = 1_000;

/// Remove a workload.
///
/// Later calls to the workload fail. Its state is kept for the next deploy with the same name, unless you
/// pass `--delete-state`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom undeploy word-count
  shardloom undeploy word-count --delete-state")]
pub struct Undeploy {
    /// Workload name.
    name: String,
    /// Permanently delete the workload's state. This also works if the workload is already undeployed.
    #[arg(long)]
    delete_state: bool,
    /// Do not prompt for confirmation. When not run in a terminal, the command proceeds without prompting.
    #[arg(long, short)]
    yes: bool,
}

impl Undeploy {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        // The index keeps a delayed request from deleting what a later deploy or restore has created.
        let since = match self.delete_state.then(|| operation_client::list(&client)).transpose() {
            // A token that is limited to some workloads cannot read the index.
            Err(ClientError::Refused { problem, .. }) if problem.is(Code::Forbidden) => None,
            list => list?.and_then(|list| list.index),
        };
        if self.delete_state && Reader::of(self.yes) == Reader::Person {
            question::go_on(&self.what_goes(&client)?)?;
        }
        let query = UndeployQuery { delete_state: self.delete_state, since };
        let gone = client.ask(&UNDEPLOY, &self.name, &query, &(), SLOW)?;
        global.output().print(&gone.json, || match gone.value.rows_deleted {
            Some(rows) => format!("undeployed {} and deleted {rows} row(s) of state", self.name),
            None => format!("undeployed {}; its state was kept", self.name),
        })
    }

    /// What is deleted for good.
    fn what_goes(&self, client: &Client) -> anyhow::Result<String> {
        let name = &self.name;
        let kept = match client.read_of(&STATE, name) {
            Ok(state) => kept(&state.value),
            // An older node does not tell.
            Err(ClientError::Refused { problem, .. }) if problem.is(Code::UnknownRoute) => {
                "all of its state".to_owned()
            }
            Err(error) => return Err(error.into()),
        };
        let due = self.calls_to_come(client);
        Ok(format!(
            "This undeploys {name} and permanently deletes {kept}{due}. A deploy or rollback cannot \
             recover the data."
        ))
    }

    /// The messages and timers that go with the state. Where nobody tells of them, nothing is said.
    fn calls_to_come(&self, client: &Client) -> String {
        let messages = |given_up| {
            let query = messages::ListQuery { given_up, limit: Some(LISTED_MAX), ..Default::default() };
            let found = client.ask(&messages::LIST, &self.name, &query, &(), QUICK).ok();
            found.map_or((0, false), |found| (found.value.messages.len(), found.value.more))
        };
        let ((waiting, more), (given_up, more_given_up)) = (messages(false), messages(true));
        let query = timers::ListQuery { limit: Some(LISTED_MAX), ..Default::default() };
        let timers = client.ask(&timers::LIST, &self.name, &query, &(), QUICK).ok();
        let timers = timers.map_or((0, false), |found| (found.value.timers.len(), found.value.more));
        let said = |what, (count, more): (usize, bool)| {
            (count > 0).then(|| format!("{count}{} {what}", if more { " or more" } else { "" }))
        };
        let messages = said("message(s)", (waiting + given_up, more || more_given_up));
        match (messages, said("timer(s)", timers)) {
            (Some(messages), Some(timers)) => format!(", including {messages} and {timers}"),
            (Some(some), None) | (None, Some(some)) => format!(", including {some}"),
            (None, None) => String::new(),
        }
    }
}

/// How much a workload keeps.
fn kept(state: &State) -> String {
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
    fn people_read_how_much_goes() {
        let state = |unknown_shards| State { name: String::new(), bytes: 3 << 20, shards: 7, unknown_shards };
        assert_eq!(kept(&state(0)), "3.00 MiB of state on 7 shard(s)");
        assert!(kept(&state(2)).contains("on 2 shard(s) that did not respond"));
    }
}
