//! `shardloom objects`: lists the keys of a workload that have their own state.

use std::cmp::Reverse;

use clap::Args;
use indicatif::HumanBytes;
use shardloom_api::objects::{LIST, ObjectListQuery};
use shardloom_api::text::escape_line;

use super::all_objects;
use crate::client::LONG_TIMEOUT;
use crate::global::Global;
use crate::output;
use crate::shell::next_page_hint;
use crate::table::{Align, Table};

/// List the objects of a workload.
///
/// Lists the keys that have stored state. The workload must use object scope. The command reads from the
/// owners of all shards and does not block calls.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom objects carts
  shardloom objects carts --prefix customer-7
  shardloom objects carts --largest --limit 10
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
    /// Show the size of each object: its keys and values, and the used pages of its database.
    #[arg(long)]
    sizes: bool,
    /// List the largest objects first, with their sizes. This measures all objects.
    #[arg(long, conflicts_with = "after")]
    largest: bool,
}

impl Objects {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let query = ObjectListQuery {
            prefix: self.prefix,
            after: self.after,
            limit: Some(self.limit),
            sizes: self.sizes || self.largest,
            ..ObjectListQuery::default()
        };
        let client = global.client()?;
        if self.largest {
            let mut all = all_objects::list(&client, &self.workload, query)?;
            let mut sized = Vec::from_iter(all.objects.into_iter().zip(all.bytes));
            sized.sort_by_key(|(_, bytes)| Reverse(*bytes));
            (all.objects, all.bytes) = sized.into_iter().take(self.limit).unzip();
            return global.output().print(&serde_json::to_value(&all)?, || {
                if all.objects.is_empty() { "no objects".into() } else { size_table(&all, "SIZE") }
            });
        }
        let response = client.request(&LIST, &self.workload, &query, &(), LONG_TIMEOUT)?;
        global.output().print(&response.json, || {
            if response.value.bytes.is_empty() {
                response.value.objects.iter().map(|key| format!("{}\n", escape_line(key))).collect()
            } else {
                size_table(&response.value, "SIZE")
            }
        })?;
        output::ensure_complete(response.value.unknown_shards)?;
        if global.output().is_json() {
            return Ok(());
        }
        // Standard output has only keys, so that a script can read them.
        if let Some(next) = response.value.next {
            output::print_stderr(next_page_hint("--after", &[next]).trim_end());
        } else if response.value.objects.is_empty() {
            output::print_stderr("no objects");
        }
        Ok(())
    }
}

pub(super) fn size_table(page: &shardloom_api::objects::Objects, heading: &'static str) -> String {
    let mut table = Table::new(&[("KEY", Align::Left), (heading, Align::Right)]);
    for (key, bytes) in page.objects.iter().zip(&page.bytes) {
        table.row([key.clone(), HumanBytes(*bytes).to_string()]);
    }
    table.to_string()
}
