//! `shardloom objects`: lists the keys of a workload that have their own state.

use std::cmp::Reverse;
use std::num::NonZeroUsize;

use clap::Args;
use indicatif::HumanBytes;
use shardloom_api::objects::{LIST, ObjectListQuery, Objects as ObjectList};
use shardloom_api::text::escape_line;

use super::all_objects;
use super::listing::PAGE_ITEMS_MAX;
use crate::client::{Client, LONG_TIMEOUT};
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
    /// Maximum number of keys to list. Defaults to all.
    #[arg(long, value_name = "KEYS")]
    limit: Option<NonZeroUsize>,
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
            sizes: self.sizes || self.largest,
            ..ObjectListQuery::default()
        };
        let client = global.client()?;
        let limit = self.limit.map_or(usize::MAX, NonZeroUsize::get);
        if self.largest {
            let mut all = all_objects::list(&client, &self.workload, query)?;
            let mut sized = Vec::from_iter(all.objects.into_iter().zip(all.bytes));
            sized.sort_by_key(|(_, bytes)| Reverse(*bytes));
            (all.objects, all.bytes) = sized.into_iter().take(limit).unzip();
            return global.output().print_data(&serde_json::to_value(&all)?, || {
                if all.objects.is_empty() { "no objects".into() } else { size_table(&all, "SIZE") }
            });
        }
        let list = read_pages(&client, &self.workload, query, limit)?;
        let output = global.output();
        if output.is_json() || !list.bytes.is_empty() {
            output.print_data(&serde_json::to_value(&list)?, || size_table(&list, "SIZE"))?;
        } else {
            let keys = String::from_iter(list.objects.iter().map(|key| format!("{}\n", escape_line(key))));
            output.print_bytes(keys.as_bytes())?;
        }
        output::ensure_complete(list.unknown_shards)?;
        if output.is_json() {
            return Ok(());
        }
        // Standard output has only keys, so that a script can read them.
        if let Some(next) = list.next {
            output::print_stderr(next_page_hint("--after", &[next]).trim_end());
        } else if list.objects.is_empty() {
            output::print_stderr("no objects");
        }
        Ok(())
    }
}

/// Returns up to `limit` keys from the shards that are available.
fn read_pages(
    client: &Client,
    workload: &str,
    mut query: ObjectListQuery,
    limit: usize,
) -> anyhow::Result<ObjectList> {
    let mut list = ObjectList::default();
    loop {
        query.limit = Some(PAGE_ITEMS_MAX.min(limit - list.objects.len()));
        let page = client.request(&LIST, workload, &query, &(), LONG_TIMEOUT)?.value;
        list.objects.extend(page.objects);
        list.bytes.extend(page.bytes);
        list.unknown_shards = list.unknown_shards.max(page.unknown_shards);
        if page.next.is_none() || list.objects.len() >= limit {
            return Ok(ObjectList { next: page.next, ..list });
        }
        query.after = page.next;
    }
}

pub(super) fn size_table(page: &ObjectList, heading: &'static str) -> String {
    let mut table = Table::new(&[("KEY", Align::Left), (heading, Align::Right)]);
    for (key, bytes) in page.objects.iter().zip(&page.bytes) {
        table.row([key.clone(), HumanBytes(*bytes).to_string()]);
    }
    table.to_string()
}
