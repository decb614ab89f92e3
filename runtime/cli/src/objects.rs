//! `shardloom objects`: the keys of a workload that keep a state of their own.

use clap::Args;
use shardloom_api::objects::{LIST, ListQuery};
use shardloom_api::text::in_one_line;

use super::client::SLOW;
use super::global::Global;

/// List the keys of a workload whose calls each see a state of their own, as far as they keep something.
#[derive(Args)]
#[command(after_help = "It reads from the owners of all shards, and holds up no call.

Examples:
  shardloom objects carts
  shardloom objects carts --prefix customer-7
  shardloom objects carts --after customer-7099 --limit 1000 --json")]
pub struct Objects {
    /// The workload.
    workload: String,
    /// Only keys that begin like this.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Only keys after this one, in the order of their bytes.
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// At most so many; 1,000 at most.
    #[arg(long, value_name = "KEYS", default_value_t = 100)]
    limit: usize,
}

impl Objects {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let query = ListQuery { prefix: self.prefix, after: self.after, limit: Some(self.limit) };
        let found = global.client()?.ask(&LIST, &self.workload, &query, &(), SLOW)?;
        global.output().print(&found.json, || {
            let mut text: String =
                found.value.objects.iter().map(|key| format!("{}\n", in_one_line(key))).collect();
            if found.value.unknown_shards > 0 {
                text.push_str(&format!(
                    "{} shard(s) are not served now: their keys are missing\n",
                    found.value.unknown_shards
                ));
            }
            if let Some(next) = &found.value.next {
                text.push_str(&format!("there may be more: --after {next:?}\n"));
            }
            if text.is_empty() { "no key keeps anything\n".into() } else { text }
        })
    }
}
