//! `shardloom objects`: lists the keys of a workload that have their own state.

use clap::Args;
use shardloom_api::objects::{LIST, ObjectListQuery};
use shardloom_api::text::escape_line;

use crate::client::LONG_TIMEOUT;
use crate::global::Global;
use crate::output;

/// List the objects of a workload.
///
/// Lists the keys that have stored state. The workload must use object scope. The command reads from the
/// owners of all shards and does not block calls.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom objects carts
  shardloom objects carts --prefix customer-7
  shardloom objects carts --after customer-7099 --limit 1000 --json")]
pub struct Objects {
    /// Workload name.
    workload: String,
    /// List only keys that start with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// List only keys that sort after this key, in byte order.
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Maximum number of keys to list, up to 1,000.
    #[arg(long, value_name = "KEYS", default_value_t = 100)]
    limit: usize,
}

impl Objects {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let query = ObjectListQuery { prefix: self.prefix, after: self.after, limit: Some(self.limit) };
        let response = global.client()?.request(&LIST, &self.workload, &query, &(), LONG_TIMEOUT)?;
        global.output().print(&response.json, || {
            let mut text: String =
                response.value.objects.iter().map(|key| format!("{}\n", escape_line(key))).collect();
            if let Some(next) = &response.value.next {
                text.push_str(&format!("there may be more results; continue with --after {next:?}\n"));
            }
            if text.is_empty() && response.value.unknown_shards == 0 { "no objects\n".into() } else { text }
        })?;
        output::ensure_complete(response.value.unknown_shards)
    }
}
