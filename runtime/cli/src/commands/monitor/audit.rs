//! `shardloom audit`: shows the audit log.

use clap::Args;
use shardloom_api::audit::{AUDIT, AuditQuery};

use crate::client::SHORT_TIMEOUT;
use crate::global::Global;
use crate::table::{Align, Table};

/// About two screens of entries.
const TAIL_DEFAULT: usize = 100;

/// Show the audit log.
///
/// Each entry records a change to the cluster and the operator or node that made it. Operators are identified
/// by token name.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom audit
  shardloom audit --since 1200 --tail 1000 --json")]
pub struct Audit {
    /// Show only entries after this Raft log index.
    #[arg(long, value_name = "INDEX")]
    since: Option<u64>,
    /// Number of most recent entries to show. Defaults to 100, or to all with `--since`.
    #[arg(long, value_name = "ENTRIES")]
    tail: Option<usize>,
}

impl Audit {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let tail = self.tail.or(self.since.is_none().then_some(TAIL_DEFAULT));
        let query = AuditQuery { since: self.since.unwrap_or(0), tail };
        let audit = global.client()?.request(&AUDIT, "", &query, &(), SHORT_TIMEOUT)?;
        global.output().print(&audit.json, || {
            let mut table = Table::new(&[
                ("INDEX", Align::Right),
                ("TIME", Align::Left),
                ("ACTOR", Align::Left),
                ("ACTION", Align::Left),
                ("DIGEST", Align::Left),
                ("OUTCOME", Align::Left),
            ]);
            for entry in audit.value.entries {
                let times = if entry.times > 1 { format!(", {} times", entry.times) } else { String::new() };
                let version = entry.version.map(|version| format!(", version {version}")).unwrap_or_default();
                let reason = entry.reason.map(|reason| format!(": {reason}")).unwrap_or_default();
                table.row([
                    entry.index.to_string(),
                    entry.at,
                    entry.by,
                    entry.what,
                    entry.digest.unwrap_or_default().chars().take(12).collect(),
                    format!("{}{version}{reason}{times}", entry.outcome),
                ]);
            }
            table.to_string()
        })
    }
}
