//! `shardloom operations`: lists, resumes and aborts multi-step admin operations.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Args, Parser, Subcommand};
use shardloom_api::operations::{
    AdminOperation, LIST, OperationList, OperationState, OperationSummary, OperationType,
};
use shardloom_backup::bucket_url::is_url;

use super::backup;
use super::backup::conversion_plan::ConversionPlan;
use super::restore::Restore;
use super::restore::reshard::FUNCTION_OPTION;
use super::restore::steps::VerifiedBackup;
use super::to_objects::ToObjects;
use crate::client::Client;
use crate::global::Global;
use crate::operation_client;
use crate::prompt::PromptMode;
use crate::table::{Align, Table};

/// List, resume or abort backups, restores and conversions.
///
/// Without a subcommand, lists the operations. A restore or a `to-objects` conversion locks its workloads
/// until it completes or is aborted.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom operations
  shardloom operations resume 412
  shardloom operations abort 412")]
pub struct Operations {
    #[command(subcommand)]
    action: Option<OperationsAction>,
}

#[derive(Subcommand)]
enum OperationsAction {
    /// Resume an interrupted operation.
    ///
    /// The command needs access to the operation's backup directory or bucket.
    #[command(after_help = "Examples:
  shardloom operations resume 412
  shardloom operations resume 412 --directory /mnt/backups/monday")]
    Resume {
        /// Operation ID.
        id: u64,
        /// Backup directory or URL, if it has changed since the operation started.
        #[arg(long)]
        directory: Option<PathBuf>,
    },
    /// Abort an operation and release its locks.
    ///
    /// The workloads of a restore or a conversion return to the state that they had before it.
    #[command(after_help = "Example:
  shardloom operations abort 412")]
    Abort {
        /// Operation ID.
        id: u64,
        /// Do not prompt for confirmation. When not run in a terminal, the command proceeds without
        /// prompting.
        #[arg(long, short)]
        yes: bool,
    },
}

/// The arguments of an interrupted command.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct RecordedArgs<T: Args> {
    #[command(flatten)]
    arguments: T,
}

impl Operations {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        match self.action {
            None => {
                let list = client.read(&LIST)?;
                global.output().print(&list.json, || format_list(&list.value))
            }
            Some(OperationsAction::Resume { id, directory }) => resume(global, &client, id, directory),
            Some(OperationsAction::Abort { id, yes }) => {
                let list = operation_client::list(&client)?;
                operation_client::confirm_and_abort(
                    global,
                    &client,
                    find_running(&list, id)?,
                    PromptMode::detect(yes),
                )
            }
        }
    }
}

fn find_running(list: &OperationList, id: u64) -> anyhow::Result<&AdminOperation> {
    let unknown = || format!("operation {id} not found; run `shardloom operations` to list operations");
    let operation = list.get(id).with_context(unknown)?;
    ensure!(
        operation.state == OperationState::Running,
        "operation {id} has already ended: {}",
        operation.state
    );
    Ok(operation)
}

fn resume(global: &Global, client: &Client, id: u64, directory: Option<PathBuf>) -> anyhow::Result<()> {
    let list = operation_client::list(client)?;
    let operation = find_running(&list, id)?;
    let Some(directory) = directory.or(operation.directory.as_ref().map(PathBuf::from)) else {
        bail!("operation {id} has no recorded backup directory; specify it with --directory");
    };
    ensure!(
        is_url(&directory) || directory.is_dir(),
        "{} is not a directory on this machine; specify the backup directory of operation {id} with \
         --directory. {}",
        directory.display(),
        operation_client::lost_directory_advice(operation)
    );
    check_directory(operation, &directory)?;
    let mut arguments: Vec<OsString> = operation.options.iter().map(OsString::from).collect();
    let workloads = &operation.summary.workloads;
    match operation.summary.kind {
        OperationType::Backup => backup::resume(global, client, operation, &directory),
        OperationType::Restore => {
            arguments.extend(workloads.iter().map(|name| format!("--workload={name}").into()));
            arguments.extend(["--yes".into(), "--".into(), directory.into()]);
            parse::<Restore>(arguments)?.run_since(global, client, &list)
        }
        OperationType::ToObjects => {
            arguments.push("--".into());
            arguments.extend(workloads.iter().map(OsString::from).chain([directory.into()]));
            parse::<ToObjects>(arguments)?.run_since(global, client, &list)
        }
        OperationType::Reshard => bail!("operation {id} is a reshard, which ends by itself"),
        OperationType::Unknown => bail!("operation {id} requires a newer version of the shardloom CLI"),
    }
}

/// Checks that `directory` has the files with which a restore or a conversion was started.
fn check_directory(operation: &AdminOperation, directory: &Path) -> anyhow::Result<()> {
    let is_match = match operation.summary.kind {
        // The digest also covers the shard functions. The cluster rejects the restore if either has changed.
        OperationType::Restore
            if operation.options.iter().any(|option| option.starts_with(FUNCTION_OPTION)) =>
        {
            true
        }
        OperationType::Restore => {
            let digest = VerifiedBackup::identify(directory).map_err(|error| {
                anyhow!(
                    "{error:#}. To use a copy, pass --directory. {}",
                    operation_client::lost_directory_advice(operation)
                )
            })?;
            operation.backup == Some(digest.to_string())
        }
        OperationType::ToObjects => {
            ConversionPlan::read(directory).is_some_and(|plan| Some(plan.token) == operation.token)
        }
        OperationType::Backup | OperationType::Reshard | OperationType::Unknown => true,
    };
    ensure!(
        is_match,
        "{} does not contain the backup of operation {}; nothing was changed. The operation was started with \
         {}. If that directory has moved, pass its new path with --directory. {}",
        directory.display(),
        operation.summary.id,
        operation.directory.as_deref().unwrap_or("another directory"),
        operation_client::lost_directory_advice(operation)
    );
    Ok(())
}

fn parse<T: Args>(arguments: Vec<OsString>) -> anyhow::Result<T> {
    Ok(RecordedArgs::<T>::try_parse_from(arguments).context("the recorded options are not valid")?.arguments)
}

/// Formats the workloads that an operation locks.
pub(crate) fn format_locks(operation: &OperationSummary) -> String {
    match (operation.kind, &operation.workloads[..]) {
        (OperationType::Restore, []) => "all workloads".to_owned(),
        (_, names) => names.join(", "),
    }
}

fn phase(operation: &AdminOperation) -> &'static str {
    match (operation.state, operation.replaces_state) {
        (OperationState::Running, true) => "replacing state",
        (OperationState::Running, false) => "reading state",
        _ => "",
    }
}

fn format_list(list: &OperationList) -> String {
    if list.operations.is_empty() {
        return "No operation is running.".to_owned();
    }
    let left_columns = ["TYPE", "STATE", "PHASE", "WORKLOADS", "DIRECTORY"].map(|name| (name, Align::Left));
    let mut table = Table::new(&[&[("ID", Align::Right)], &left_columns[..]].concat());
    for operation in &list.operations {
        table.row([
            operation.summary.id.to_string(),
            operation.summary.kind.to_string(),
            operation.state.to_string(),
            phase(operation).to_owned(),
            format_locks(&operation.summary),
            operation.directory.clone().unwrap_or_default(),
        ]);
    }
    table.to_string()
}
