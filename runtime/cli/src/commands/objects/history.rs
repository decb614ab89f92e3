//! `shardloom history`: lists restore points, or the objects that have them.

use anyhow::ensure;
use clap::{Arg, ArgAction, Args};
use shardloom_api::calendar::format_utc;
use shardloom_api::history::POINTS;
use shardloom_api::objects::{ObjectListQuery, ObjectQuery};
use shardloom_api::workloads::SHOW;

use super::all_objects;
use super::list::size_table;
use crate::client::LONG_TIMEOUT;
use crate::commands::durable_objects;
use crate::global::Global;
use crate::table::{Align, Table};

/// List an object's restore points, or the objects that have any.
///
/// A restore point is the state just before a write. Read it with `shardloom sql --point` or
/// `shardloom state --point`, and return to it with `shardloom restore --point`. The workload must be
/// deployed with `--history`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom history shop
  shardloom history shop --version 12
  shardloom history shop ada")]
#[command(disable_version_flag = true, arg = Arg::new("version").short('V').action(ArgAction::Version).hide(true))]
pub struct History {
    /// Workload name.
    workload: String,
    /// Object key.
    key: Option<String>,
    /// List only the objects or restore points that this version of the workload has written.
    #[arg(long = "version", value_name = "NUMBER")]
    workload_version: Option<u64>,
}

impl History {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let History { workload, key, workload_version: version } = self;
        let client = global.client()?;
        let spec = client.read_resource(&SHOW, &workload)?.value.workload.spec;
        ensure!(
            spec.history_seconds.is_some(),
            "{workload} records no history: deploy it with --history 24h"
        );
        let filter = version.map(|version| format!(" of version {version}")).unwrap_or_default();
        let Some(key) = key else {
            let list = all_objects::list(
                &client,
                &workload,
                ObjectListQuery { history: true, version, ..ObjectListQuery::default() },
            )?;
            return global.output().print(&serde_json::to_value(&list)?, || {
                if list.objects.is_empty() {
                    format!("no object has restore points{filter}")
                } else {
                    size_table(&list, "HISTORY")
                }
            });
        };
        let query = ObjectQuery { key };
        let mut list = client.request(&POINTS, &workload, &query, &(), LONG_TIMEOUT)?.value;
        if list.points.is_empty() {
            durable_objects::check_key(&client, &workload, &query.key)?;
        }
        list.points.retain(|point| version.is_none_or(|version| point.version == version));
        global.output().print(&serde_json::to_value(&list)?, || {
            let mut table = Table::new(&[
                ("POINT", Align::Right),
                ("TIME", Align::Left),
                ("VERSION", Align::Right),
                ("BEFORE A WRITE BY", Align::Left),
            ]);
            for point in &list.points {
                table.row([
                    point.number.to_string(),
                    format_utc(point.unix_ms),
                    point.version.to_string(),
                    point.cause.clone(),
                ]);
            }
            let points = if list.points.is_empty() {
                format!("no restore points{filter}\n")
            } else {
                table.to_string()
            };
            let since =
                list.since_unix_ms.map(|time| format!("the oldest available time is {}", format_utc(time)));
            points + &since.unwrap_or_default()
        })
    }
}
