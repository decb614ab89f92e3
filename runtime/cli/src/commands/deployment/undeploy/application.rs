//! `shardloom undeploy --app`: removes a gateway, and then the workloads that only it uses.

use anyhow::Context;
use serde_json::json;
use shardloom_api::Code;
use shardloom_api::workloads::{UNDEPLOY, UndeployQuery};

use super::{Undeploy, describe_secrets, describe_state, read_index};
use crate::application_members::{Member, Members, change_each, format_names};
use crate::client::{Client, ClientError, LONG_TIMEOUT};
use crate::global::Global;
use crate::prompt::{PromptMode, require_consent};

/// The outcome for one workload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    Done {
        rows_deleted: u64,
    },
    /// The node knows of a gateway that calls the workload. A scoped token may not see that gateway.
    InUse,
}

impl Undeploy {
    pub(super) fn run_application(
        &self,
        global: &Global,
        client: &Client,
        members: &Members,
        since: Option<u64>,
    ) -> anyhow::Result<()> {
        let application = &members.application;
        let affected = members.list.iter().filter(|member| self.delete_state || member.deployment.is_some());
        let (targets, shared): (Vec<_>, Vec<_>) =
            affected.partition(|member| member.outside_users.is_empty());
        if !targets.is_empty() {
            require_consent(self.yes, &self.describe_consequences(client, &targets, &shared))?;
        }
        let (gateway, workloads): (Vec<_>, Vec<_>) =
            targets.into_iter().partition(|member| member.name == *application);
        // Requests stop first, and the node's guard then reports only other gateways.
        let mut removals = Vec::new();
        for gateway in gateway {
            let query = UndeployQuery { delete_state: self.delete_state, since, ..UndeployQuery::default() };
            let rows_deleted = send(client, gateway, &query)
                .with_context(|| format!("cannot undeploy {application}; its workloads are unchanged"))?;
            removals.push((gateway, Removal::Done { rows_deleted }));
        }
        let flag = if self.delete_state { " --delete-state" } else { "" };
        let advice = match members.has_releases {
            true => "The gateway is undeployed. Repeat the command to finish".to_owned(),
            false => format!("The gateway is undeployed. Run `shardloom undeploy NAME{flag}` for those left"),
        };
        removals.extend(change_each(&workloads, &advice, |member| {
            match self.remove(client, members, member, since) {
                Err(ClientError::Rejected { problem, .. }) if problem.is(Code::NeedsForce) => {
                    Ok(Removal::InUse)
                }
                result => Ok(Removal::Done { rows_deleted: result? }),
            }
        })?);
        self.print_result(global, members, &removals, shared)
    }

    /// Returns the number of deleted rows. Fails with `needs-force` if the workload is in use.
    fn remove(
        &self,
        client: &Client,
        members: &Members,
        member: &Member,
        since: Option<u64>,
    ) -> Result<u64, ClientError> {
        let query = UndeployQuery { delete_state: self.delete_state, since, ..UndeployQuery::default() };
        match send(client, member, &query) {
            // Deleting Durable Objects always needs `force`. A plain undeploy shows that they are unused.
            Err(ClientError::Rejected { problem, .. })
                if problem.is(Code::NeedsForce) && self.delete_state && members.is_worker_objects(member) =>
            {
                send(client, member, &UndeployQuery::default())?;
                send(client, member, &UndeployQuery { since: read_index(client)?, force: true, ..query })
            }
            result => result,
        }
    }

    fn describe_consequences(&self, client: &Client, targets: &[&Member], shared: &[&Member]) -> String {
        let names = format_names(targets.iter().copied());
        let mut text = match self.delete_state {
            true => format!(
                "This undeploys {names}, and permanently deletes their state, secrets and undelivered messages."
            ),
            false => format!("This undeploys {names}, and discards their versions. Their state is kept."),
        };
        // A script does not wait for every shard to be counted.
        if self.delete_state && PromptMode::detect(self.yes) == PromptMode::Interactive {
            for Member { name, .. } in targets {
                let state = describe_state(client, name).unwrap_or_else(|_| "all of its state".to_owned());
                text += &format!("\n  {name}: {state}, and its secrets{}", describe_secrets(client, name));
            }
        }
        let sharing = shared.iter().filter_map(|member| member.describe_sharing());
        text.extend(sharing.map(|sharing| format!("\n{sharing}, and is kept.")));
        text
    }

    fn print_result<'a>(
        &self,
        global: &Global,
        members: &Members,
        removals: &[(&'a Member, Removal)],
        mut kept: Vec<&'a Member>,
    ) -> anyhow::Result<()> {
        let (mut removed, mut rows) = (Vec::new(), 0);
        for (member, removal) in removals.iter().copied() {
            match removal {
                Removal::Done { rows_deleted } => {
                    removed.push(member);
                    rows += rows_deleted;
                }
                Removal::InUse => kept.push(member),
            }
        }
        let names = |list: &[&Member]| Vec::from_iter(list.iter().map(|member| member.name.clone()));
        let mut reply = json!({ "undeployed": names(&removed), "kept": names(&kept) });
        if self.delete_state {
            reply["rows_deleted"] = rows.into();
        }
        global.output().print(&reply, || {
            let (application, list) = (&members.application, format_names(removed));
            let mut text = if list.is_empty() {
                format!("{application} is already undeployed")
            } else if self.delete_state {
                format!("undeployed {list} and deleted {rows} row(s) of state")
            } else if members.has_releases {
                format!("undeployed {list}; their state was kept")
            } else {
                format!(
                    "undeployed {list}; their state was kept\n{application} had no release, so --app no longer \
                     finds these workloads. To delete their state, name each of them"
                )
            };
            for Member { name, .. } in kept {
                text += &format!("\nkept {name}, which is in use outside the application");
            }
            text
        })
    }
}

/// Returns the number of deleted rows. A workload that is gone already counts as removed.
fn send(client: &Client, member: &Member, query: &UndeployQuery) -> Result<u64, ClientError> {
    match client.request(&UNDEPLOY, &member.name, query, &(), LONG_TIMEOUT) {
        Err(ClientError::Rejected { problem, .. }) if problem.is(Code::UnknownWorkload) => Ok(0),
        response => Ok(response?.value.rows_deleted.unwrap_or_default()),
    }
}
