//! Connects the buckets of `shardloom-backup` to the CLI's flags, HTTP agents and output.

use std::any::Any;
use std::num::NonZeroUsize;

use clap::Args;
use indicatif::HumanBytes;
use shardloom_backup::bucket::client::{Bucket, Reporter};
use shardloom_backup::bucket::http::AgentSource;
use shardloom_backup::bucket::prune::{PruneJob, PruneReport, Retention};
use shardloom_backup::bucket_url::BucketUrl;

use crate::agents::Agents;
use crate::duration::Age;
use crate::waiting::WaitReporter;
use crate::{output, progress};

/// The default time without an upload after which an incomplete backup counts as abandoned. A running backup
/// can go without one while it reads unchanged data.
pub(super) const ABANDONED_AFTER: Age = Age { seconds: 12 * 3_600 };

/// The backups of one cluster to keep. The newest is always kept.
#[derive(Args, Clone, Copy)]
#[group(id = "retention")]
pub(super) struct RetentionFlags {
    /// Keep this many of the newest backups of each cluster, and delete the others.
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// Keep the backups that are younger than this, such as 30d, and delete the others.
    ///
    /// With `--keep`, a backup is kept if either option keeps it. The newest backup is never deleted.
    #[arg(long, value_name = "DURATION")]
    keep_for: Option<Age>,
}

impl From<RetentionFlags> for Retention {
    fn from(flags: RetentionFlags) -> Retention {
        Retention { keep: flags.keep, keep_for: flags.keep_for.map(Into::into) }
    }
}

impl AgentSource for Agents {
    fn for_url(&self, url: &str) -> &ureq::Agent {
        self.for_server(url)
    }
}

struct StderrReporter;

impl Reporter for StderrReporter {
    fn warn(&self, message: String) {
        output::print_stderr(format!("shardloom: warning: {message}"));
    }

    fn start_wait(&self, description: String) -> Box<dyn Any> {
        Box::new(WaitReporter::new(description))
    }
}

/// Creates a client from the environment. This sends no request.
pub(super) fn open(url: &BucketUrl) -> anyhow::Result<Bucket> {
    Bucket::open(url, |ca_file| Ok(Agents::new(ca_file)?), Box::new(StderrReporter))
}

pub(super) fn prune(bucket: &Bucket, job: &PruneJob) -> anyhow::Result<PruneReport> {
    let spinner = progress::spinner("pruning old backups");
    let report = job.run(bucket);
    spinner.finish_and_clear();
    report
}

pub(super) fn format_prune_report(report: &PruneReport) -> String {
    let verb = if report.dry_run { "would delete" } else { "deleted" };
    let deleted = report.deleted.iter().map(|id| format!("{verb} {id}\n"));
    let abandoned = report.abandoned.iter().map(|id| format!("{verb} the abandoned backup {id}\n"));
    let incomplete =
        report.incomplete.iter().map(|id| format!("kept the data of {id}, which may still be running\n"));
    let clusters = (report.clusters > 1).then(|| {
        format!(
            "{} clusters have backups under this prefix, and each keeps its own; to count them together, \
             run `shardloom backups prune` with --all-clusters\n",
            report.clusters
        )
    });
    let lines: String = deleted.chain(abandoned).chain(incomplete).chain(clusters).collect();
    format!(
        "{lines}{verb} {} of unused data; {} backup(s) remain",
        HumanBytes(report.bytes_freed),
        report.kept
    )
}
