//! `shardloom messages`: what keys have been sent and have not carried out.

use clap::{ArgGroup, Args};
use shardloom_api::messages::{Act, CHANGE, Change, LIST, ListQuery, Message};

use super::Global;
use super::client::SLOW;
use super::table::{Align, Table};

/// List the messages for a workload, or have one carried out again, or remove it.
#[derive(Args)]
#[command(
    group = ArgGroup::new("change").args(["run", "drop"]),
    after_help = "A message that was refused, or has failed ten times, is given up. Those behind it are carried out, and it is kept until somebody
says what is to become of it.

Examples:
  shardloom messages billing
  shardloom messages billing --given-up
  shardloom messages billing ada --run 17
  shardloom messages billing ada --drop 17

A change is made between two calls of the key, and is in `shardloom audit`."
)]
pub struct Messages {
    /// The workload.
    workload: String,
    /// Only those for this key.
    key: Option<String>,
    /// Those that were given up, and not those that wait.
    #[arg(long, conflicts_with = "change")]
    given_up: bool,
    /// At most so many; 1,000 at most.
    #[arg(long, value_name = "MESSAGES", default_value_t = 100)]
    limit: usize,
    /// Only after this key and this number: those of the last line of the page before.
    #[arg(long, num_args = 2, value_names = ["KEY", "NUMBER"], conflicts_with = "change")]
    after: Vec<String>,
    /// Have the key's message of this number carried out again; after all others for the key, if it was given up.
    #[arg(long, value_name = "NUMBER", requires = "key")]
    run: Option<u64>,
    /// Remove the key's message of this number.
    #[arg(long, value_name = "NUMBER", requires = "key")]
    drop: Option<u64>,
}

impl Messages {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let change = match (self.run, self.drop) {
            (Some(number), _) => Some((number, Act::Run, "is carried out again")),
            (_, Some(number)) => Some((number, Act::Drop, "is removed")),
            (None, None) => None,
        };
        if let (Some((number, act, done)), Some(key)) = (change, &self.key) {
            let change = Change { key: key.clone(), number, act };
            let changed = global.client()?.ask(&CHANGE, &self.workload, &(), &change, SLOW)?;
            return global.output().print(&changed.json, || format!("message {number} for {key} {done}\n"));
        }
        let mut after = self.after.into_iter();
        let query = ListQuery {
            key: self.key,
            given_up: self.given_up,
            after_key: after.next(),
            after_number: after.next().map(|number| number.parse()).transpose()?,
            limit: Some(self.limit),
        };
        let found = global.client()?.ask(&LIST, &self.workload, &query, &(), SLOW)?;
        global.output().print(&found.json, || {
            let found = &found.value;
            let mut text =
                if found.messages.is_empty() { "no messages\n".into() } else { table(&found.messages) };
            if found.is_paused {
                let workload = &self.workload;
                text.push_str(&format!("they stand still: `shardloom resume {workload}` has them go on\n"));
            }
            if found.unknown_shards > 0 {
                let count = found.unknown_shards;
                text.push_str(&format!(
                    "{count} shard(s) are not served now: the messages there are missing\n"
                ));
            }
            if let Some(last) = found.messages.last().filter(|_| found.more) {
                text.push_str(&format!("there may be more: --after {:?} {}\n", last.key, last.number));
            }
            text
        })
    }
}

fn table(messages: &[Message]) -> String {
    let mut table = Table::new(&[
        ("KEY", Align::Left),
        ("NUMBER", Align::Right),
        ("FROM", Align::Left),
        ("METHOD", Align::Left),
        ("BODY", Align::Left),
        ("TROUBLE", Align::Left),
    ]);
    for message in messages {
        let from = message.from_workload.as_ref().zip(message.from_key.as_ref());
        table.row([
            message.key.clone(),
            message.number.to_string(),
            from.map_or_else(|| "a client".to_owned(), |(workload, key)| format!("{workload} {key}")),
            message.method.clone(),
            message.body.chars().take(BODY_SHOWN).collect(),
            message.trouble.clone().unwrap_or_default(),
        ]);
    }
    table.to_string()
}

/// Characters of a body in the table; `--json` has all.
const BODY_SHOWN: usize = 40;
