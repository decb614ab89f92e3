//! `shardloom settings`: shows and changes cluster-wide settings.

use std::collections::BTreeMap;

use anyhow::Context;
use clap::{Args, Subcommand};
use shardloom_api::settings::{self, Setting, Value};

use crate::client::SHORT_TIMEOUT;
use crate::global::Global;
use crate::prompt::PromptMode;
use crate::table::{Align, Table};

/// The setting for the number of replicas per shard.
const REPLICAS: &str = "replicas";

/// Show or change cluster-wide settings.
///
/// Without a subcommand, shows the settings. Changes take effect immediately.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom settings
  shardloom settings set replicas=5 move_rate=64MiB/s")]
pub struct Settings {
    #[command(subcommand)]
    action: Option<SettingsAction>,
}

#[derive(Subcommand)]
enum SettingsAction {
    /// Change one or more settings atomically.
    #[command(after_help = "Example:
  shardloom settings set replicas=5 moves_in_flight=4 move_rate=32MiB/s replica_grace=10m")]
    Set {
        /// Settings and their new values.
        #[arg(required = true, value_name = "NAME=VALUE")]
        values: Vec<String>,
        /// Do not prompt for confirmation when reducing `replicas`.
        #[arg(long)]
        yes: bool,
    },
}

impl Settings {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let settings = match self.action {
            None => client.read(&settings::SHOW)?,
            Some(SettingsAction::Set { values, yes }) => {
                let assignments = parse_assignments(&values)?;
                if let Some(Value::Text(new_replicas)) = assignments.get(REPLICAS)
                    && let Some(loss) =
                        replica_loss_warning(&client.read(&settings::SHOW)?.value, new_replicas)
                {
                    PromptMode::detect(yes).guard(&loss)?;
                }
                client.request(&settings::SET, "", &(), &assignments, SHORT_TIMEOUT)?
            }
        };
        global.output().print(&settings.json, || table(settings.value))
    }
}

/// Returns a warning if `new_replicas` is lower than the current number of replicas.
fn replica_loss_warning(settings: &[Setting], new_replicas: &str) -> Option<String> {
    let now: u32 = settings.iter().find(|setting| setting.name == REPLICAS)?.text.trim().parse().ok()?;
    let new_replicas: u32 = new_replicas.trim().parse().ok()?;
    let lost_replicas = now.checked_sub(new_replicas).filter(|lost_replicas| *lost_replicas > 0)?;
    Some(format!("This deletes {lost_replicas} of {now} replicas of every shard, leaving {new_replicas}."))
}

fn parse_assignments(values: &[String]) -> anyhow::Result<BTreeMap<String, Value>> {
    let mut assignments = BTreeMap::new();
    for assignment in values {
        let (name, value) = assignment.split_once('=').with_context(|| {
            format!("invalid setting {assignment:?}: expected NAME=VALUE, such as replicas=3")
        })?;
        anyhow::ensure!(
            assignments.insert(name.to_owned(), Value::Text(value.to_owned())).is_none(),
            "{name} is specified more than once"
        );
    }
    Ok(assignments)
}

fn table(settings: Vec<Setting>) -> String {
    let mut table = Table::new(&[
        ("SETTING", Align::Left),
        ("VALUE", Align::Right),
        ("DEFAULT", Align::Right),
        ("UNIT", Align::Left),
        ("DESCRIPTION", Align::Left),
    ]);
    for setting in settings {
        table.row([setting.name, setting.text, setting.default_text, setting.unit, setting.about]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_when_reducing_replicas() {
        let text = |text: &str| text.to_owned();
        let now = Setting { name: text(REPLICAS), text: text("3"), ..Setting::default() };
        let warning_for = |new_replicas| replica_loss_warning(std::slice::from_ref(&now), new_replicas);
        assert!(warning_for("1").unwrap().contains("2 of 3 replicas"));
        assert_eq!((warning_for("3"), warning_for("5"), warning_for("many")), (None, None, None));
    }

    #[test]
    fn rejects_malformed_and_duplicate_settings() {
        let parse =
            |list: &[&str]| parse_assignments(&list.iter().map(ToString::to_string).collect::<Vec<_>>());
        let set = parse(&["replicas=5", "move_rate=32MiB/s"]).unwrap();
        assert!(matches!(&set["move_rate"], Value::Text(text) if text == "32MiB/s"));
        assert!(parse(&["replicas"]).unwrap_err().to_string().contains("NAME=VALUE"));
        assert!(parse(&["replicas=5", "replicas=3"]).is_err());
    }
}
