//! `shardloom state`: shows or edits the state of one object.

use clap::{ArgGroup, Args};
use shardloom_api::Code;
use shardloom_api::objects::{DatabaseSummary, EDIT_ROWS, ROWS, RowChange, RowPatch, RowsQuery};
use shardloom_objects::sql_pages;

use crate::client::{ClientError, LONG_TIMEOUT};
use crate::global::Global;
use crate::shell::quote;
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
    group = ArgGroup::new("changes").args(["set", "delete"]).multiple(true),
    after_help = "Examples:
  shardloom state carts customer-7
  shardloom state carts customer-7 --json
  shardloom state carts customer-7 --set total=12 --delete coupon
  shardloom state carts customer-7 --bucket items --delete tea"
)]
pub struct State {
    /// Workload name.
    workload: String,
    /// Object key.
    key: String,
    /// List the next page, starting after this row. Use the `next` value of the previous page.
    #[arg(long, value_name = "ROW")]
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
}

impl State {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        if !self.set.is_empty() || !self.delete.is_empty() {
            return self.edit(global);
        }
        let client = global.client()?;
        let list = |summarize_sql| {
            let (key, after) = (self.key.clone(), self.after.clone());
            let query = RowsQuery { key, after, reverse: self.reverse, summarize_sql };
            client.request(&ROWS, &self.workload, &query, &(), LONG_TIMEOUT)
        };
        let response = match list(!global.output().is_json()) {
            // A node of an earlier release does not know the parameter.
            Err(ClientError::Rejected { problem, .. })
                if problem.is(Code::BadRequest) && problem.detail.contains("summarize_sql") =>
            {
                list(false)?
            }
            response => response?,
        };
        global.output().print(&response.json, || {
            if response.value.rows.is_empty() && response.value.database.is_none() {
                return "no rows\n".into();
            }
            let mut table =
                Table::new(&[("BUCKET", Align::Left), ("KEY", Align::Left), ("VALUE", Align::Left)]);
            for row in &response.value.rows {
                table.row([
                    row.bucket.clone().unwrap_or_default(),
                    row.key.clone(),
                    truncate(&row.value, VALUE_CHARS_MAX),
                ]);
            }
            if let Some(DatabaseSummary { pages, bytes, .. }) = response.value.database {
                let command = format!("shardloom sql {} {}", quote(&self.workload), quote(&self.key));
                let summary = format!("SQL database, {bytes} bytes in {pages} page(s); see `{command}`");
                table.row([sql_pages::BUCKET.to_owned(), String::new(), summary]);
            }
            let order = if self.reverse { "--reverse " } else { "" };
            let next =
                response.value.next.iter().map(|next| {
                    format!("there may be more results; continue with {order}--after '{next}'\n")
                });
            table.to_string() + &next.collect::<String>()
        })
    }
}

impl State {
    fn edit(self, global: &Global) -> anyhow::Result<()> {
        let row = |key, value| RowChange { bucket: self.bucket.clone(), key, value };
        let set = self.set.iter().map(|(key, value)| row(key.clone(), Some(value.clone())));
        let deletions = self.delete.iter().map(|key| row(key.clone(), None));
        let request = RowPatch { key: self.key.clone(), changes: set.chain(deletions).collect() };
        let response = global.client()?.request(&EDIT_ROWS, &self.workload, &(), &request, LONG_TIMEOUT)?;
        global.output().print(&response.json, || format!("changed {} row(s)\n", response.value.changes))
    }
}
