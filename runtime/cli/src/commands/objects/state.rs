//! `shardloom state`: shows or edits the state of one object.

use clap::{ArgGroup, Args};
use shardloom_api::objects::{DatabaseSummary, EDIT_ROWS, ROWS, Row, RowChange, RowPatch, Rows, RowsQuery};
use shardloom_api::text::escape_bytes;
use shardloom_objects::key_layout::split_bucket_and_key;
use shardloom_objects::sql_pages::{self, Head};

use crate::client::LONG_TIMEOUT;
use crate::commands::data::restore::past::{PastFlags, undo_hint};
use crate::commands::durable_objects;
use crate::global::Global;
use crate::hints::{self, retarget};
use crate::shell::next_page_hint;
use crate::table::{Align, Table, truncate};

/// Values in the table are truncated to this many characters.
const VALUE_CHARS_MAX: usize = 80;

/// Show or edit the state of an object.
///
/// The workload must use object scope. Bytes that are not text are shown as `\xNN`. Long values are truncated
/// in the table, and an SQL database is summarized in one line. The `--json` output has every row in full.
///
/// Edits are atomic and never run concurrently with a call to the object. They are recorded in the audit log.
#[derive(Args)]
#[command(
    group = ArgGroup::new("changes").args(["set", "delete"]).multiple(true).conflicts_with("past"),
    after_help = "Examples:
  shardloom state carts customer-7
  shardloom state carts customer-7 --json
  shardloom state carts customer-7 --at 10m
  shardloom state carts customer-7 --set total=12 --delete coupon
  shardloom state carts customer-7 --bucket items --delete tea"
)]
pub struct State {
    /// Workload name.
    workload: String,
    /// Object key.
    key: String,
    /// List only one page of rows, and print the cursor of the next.
    #[arg(long, conflicts_with_all = ["past", "changes"])]
    page: bool,
    /// Start after this cursor of `--page`.
    #[arg(long, value_name = "ROW", conflicts_with = "past")]
    after: Option<String>,
    /// Start at the last row, and list in descending order.
    #[arg(long, conflicts_with = "changes")]
    reverse: bool,
    /// Set a row. Can be repeated.
    #[arg(long, value_name = "ROW=VALUE", value_parser = crate::commands::deployment::deploy::parse_key_value, conflicts_with = "after")]
    set: Vec<(String, String)>,
    /// Delete a row. Can be repeated.
    #[arg(long, value_name = "ROW", conflicts_with = "after")]
    delete: Vec<String>,
    /// Apply `--set` and `--delete` to this `wasi:keyvalue` bucket instead of `store`.
    #[arg(long, requires = "changes")]
    bucket: Option<String>,
    #[command(flatten)]
    past: PastFlags,
}

impl State {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        if !self.set.is_empty() || !self.delete.is_empty() {
            return self.edit(global);
        }
        if self.past.is_set() {
            let rows = self.past_rows(global)?;
            return global.output().print_data(&serde_json::to_value(&rows)?, || self.describe(&rows));
        }
        let client = global.client()?;
        let mut query = RowsQuery {
            key: self.key.clone(),
            after: self.after.clone(),
            reverse: self.reverse,
            summarize_sql: !global.output().is_json(),
        };
        let mut all = Rows::default();
        loop {
            let page = client.request(&ROWS, &self.workload, &query, &(), LONG_TIMEOUT)?.value;
            all.rows.extend(page.rows);
            (all.next, all.database) = (page.next, all.database.or(page.database));
            if all.next.is_none() || self.page {
                break;
            }
            query.after = all.next.take();
        }
        if all.rows.is_empty() && all.database.is_none() {
            durable_objects::check_key(&client, &self.workload, &self.key)?;
        }
        global.output().print_data(&serde_json::to_value(&all)?, || self.describe(&all))
    }

    fn past_rows(&self, global: &Global) -> anyhow::Result<Rows> {
        let mut page = Rows::default();
        for row in self.past.read(global, &self.workload, &self.key)?.rows() {
            let row = row?;
            match (sql_pages::key_in_bucket(&row.key), split_bucket_and_key(&row.key)) {
                (Some(sql_pages::HEAD_KEY), _) => {
                    let head = Head::decode(&row.value)?;
                    page.database = Some(DatabaseSummary {
                        pages: head.page_count,
                        bytes: u64::from(head.page_count) * sql_pages::PAGE_BYTES as u64,
                        used_bytes: head.used_bytes(),
                        stamp: format!("{:032x}", head.stamp),
                    });
                }
                (None, Some((bucket, key))) => page.rows.push(Row {
                    bucket: bucket.map(escape_bytes),
                    key: escape_bytes(key),
                    value: escape_bytes(&row.value),
                }),
                _ => {}
            }
        }
        if self.reverse {
            page.rows.reverse();
        }
        Ok(page)
    }

    fn describe(&self, page: &Rows) -> String {
        if page.rows.is_empty() && page.database.is_none() {
            return "no rows\n".into();
        }
        let mut table = Table::new(&[("BUCKET", Align::Left), ("KEY", Align::Left), ("VALUE", Align::Left)]);
        for row in &page.rows {
            table.row([
                row.bucket.clone().unwrap_or_default(),
                row.key.clone(),
                truncate(&row.value, VALUE_CHARS_MAX),
            ]);
        }
        if let Some(DatabaseSummary { used_bytes: bytes, .. }) = page.database {
            let pages = bytes / sql_pages::PAGE_BYTES as u64;
            let command = format!("shardloom sql {}", hints::object(&self.workload, &self.key));
            let summary = format!("SQL database, {bytes} bytes in {pages} page(s); see `{command}`");
            table.row([sql_pages::BUCKET.to_owned(), String::new(), retarget(&summary).into_owned()]);
        }
        let flags = if self.reverse { "--reverse --after" } else { "--after" };
        let hint = page.next.as_ref().map(|next| next_page_hint(flags, &[next]));
        table.to_string() + &hint.unwrap_or_default()
    }

    fn edit(self, global: &Global) -> anyhow::Result<()> {
        let row = |key, value| RowChange { bucket: self.bucket.clone(), key, value };
        let set = self.set.iter().map(|(key, value)| row(key.clone(), Some(value.clone())));
        let deletions = self.delete.iter().map(|key| row(key.clone(), None));
        let request = RowPatch { key: self.key.clone(), changes: set.chain(deletions).collect() };
        let client = global.client()?;
        durable_objects::check_row_edit(&client, &self.workload, &self.key)?;
        let response = client.request(&EDIT_ROWS, &self.workload, &(), &request, LONG_TIMEOUT)?;
        global.output().print(&response.json, || {
            format!(
                "changed {} row(s)\n{}",
                response.value.changes,
                undo_hint(&self.workload, &self.key, response.value.restore_point)
            )
        })
    }
}
