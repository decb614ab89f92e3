//! `shardloom sdk`: manages a project's copy of the SDK, and exports the WIT files.

mod files;
mod plan;
mod record;
mod wit;

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::{Args, Subcommand};
use serde_json::json;

pub(super) use self::files::{PROGRAM_FILE, SDK, files};
use self::plan::UpdatePlan;
pub(super) use self::record::{RECORD_FILE, SdkRecord};
use self::wit::WitExport;
use crate::global::Global;
use crate::listed_projects::Listing;
use crate::output;
use crate::project::{Project, has_manifest, is_wrangler_project};

/// Maximum number of edited files in an error. A formatter changes hundreds.
const CONFLICTS_SHOWN_MAX: usize = 20;

/// Update a project's SDK, or export the WIT files.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom sdk update
  shardloom sdk wit")]
pub struct Sdk {
    #[command(subcommand)]
    action: SdkAction,
}

#[derive(Subcommand)]
enum SdkAction {
    Update(Update),
    Wit(WitExport),
}

/// Update a project's SDK to that of this binary.
///
/// The command changes only the SDK, the client library and the WIT files. It changes nothing if it would
/// have to replace a file that you have edited. The previous files are saved in `.shardloom/sdk-backup-N`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom sdk update
  shardloom sdk update orders --dry-run")]
struct Update {
    /// Project directory.
    #[arg(default_value = ".")]
    directory: PathBuf,
    /// Show the changes without making them.
    #[arg(long)]
    dry_run: bool,
    /// Also replace edited files, and the SDK of a later release.
    #[arg(long)]
    force: bool,
}

impl Sdk {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        match self.action {
            SdkAction::Update(update) => update.run(global),
            SdkAction::Wit(export) => export.run(global),
        }
    }
}

impl Update {
    fn run(self, global: &Global) -> anyhow::Result<()> {
        let Update { directory, dry_run, force } = self;
        ensure!(
            !is_wrangler_project(&directory),
            "a Wrangler project has no SDK to update: each build uses that of this binary"
        );
        // A class without a manifest uses its application's SDK.
        let listing = Listing::find(&directory).ok().flatten().filter(|_| !has_manifest(&directory));
        let directory = listing.map_or(directory, |listing| listing.root);
        let mut plan = UpdatePlan::new(&directory, &Project::open(&directory)?)?;
        if force {
            plan.conflicts.append(&mut plan.kept);
        } else {
            check_nothing_is_lost(&plan)?;
        }
        let backup = if dry_run { None } else { plan.apply(&directory)? };
        global.output().print(&json!({ "files": plan, "backup": backup }), || {
            format_result(&plan, backup.as_deref(), dry_run)
        })
    }
}

fn check_nothing_is_lost(plan: &UpdatePlan) -> anyhow::Result<()> {
    ensure!(
        !plan.record.is_newer(),
        "the project has the SDK of {}, which is newer than this binary; pass --force to go back",
        plan.record.version
    );
    ensure!(
        plan.conflicts.is_empty(),
        "nothing was changed, because {} file(s) of the SDK were edited, such as:\n  {}\n\
         Pass --force to replace them. Your versions are then saved in .shardloom",
        plan.conflicts.len(),
        plan.conflicts[..plan.conflicts.len().min(CONFLICTS_SHOWN_MAX)].join("\n  ")
    );
    Ok(())
}

fn format_result(plan: &UpdatePlan, backup: Option<&Path>, is_dry_run: bool) -> String {
    let mut lines: Vec<String> =
        plan.kept.iter().map(|path| format!("keeping your edits of {path}")).collect();
    lines.extend(plan.conflicts.iter().map(|path| format!("replacing your edits of {path}")));
    let (added, replaced, removed) =
        (plan.added.len(), plan.updated.len() + plan.conflicts.len(), plan.removed.len());
    let counts = format!("{added} file(s) added, {replaced} replaced and {removed} removed");
    if plan.is_empty() {
        lines.push("the SDK is up to date".to_owned());
    } else if is_dry_run {
        lines.push(format!("dry run: {counts}"));
    } else {
        lines.push(format!("updated the SDK to {}: {counts}", env!("CARGO_PKG_VERSION")));
        lines.extend(backup.map(|path| format!("the previous files are in {}", path.display())));
        let has_new_packages =
            plan.updated.iter().chain(&plan.conflicts).any(|path| path.ends_with("package.json"));
        let install = if has_new_packages { "`npm install` and " } else { "" };
        lines.push(format!("run {install}your tests, and then deploy"));
    }
    lines.join("\n")
}

/// Prints a note if the project's copy of the SDK is older than this binary's.
pub(super) fn note_if_outdated(directory: &Path, project: &Project) {
    if UpdatePlan::new(directory, project)
        .is_ok_and(|plan| !plan.updated.is_empty() && !plan.record.is_newer())
    {
        let directory = crate::hints::path(directory);
        output::print_stderr(format!(
            "note: the project's SDK is older than this binary's; run `shardloom sdk update {directory}`"
        ));
    }
}
