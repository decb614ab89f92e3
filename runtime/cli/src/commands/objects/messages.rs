//! `shardloom messages`: lists, retries and deletes a workload's unprocessed messages.

use std::num::NonZeroUsize;

use clap::{ArgGroup, Args};
use serde_json::json;
use shardloom_api::messages::{
    Act, CHANGE, CHANGE_MANY, LIST, ManyMessages, Message, MessageChange, MessageListQuery,
};

use super::dead_letters::{self, warn_if_paused};
use super::listing::{self, ListItem, Page};
use crate::client::{Client, LONG_TIMEOUT};
use crate::global::Global;
use crate::prompt::PromptMode;
use crate::table::{Align, Table};
use crate::{output, terms};

/// List, retry or drop a workload's messages.
///
/// A message becomes a dead letter after ten failed attempts, or as soon as the handler rejects it. Later
/// messages are then processed, and the dead letter is stored until you retry or drop it.
///
/// Changes made with this command never run concurrently with a call to the key. They are recorded in the
/// audit log.
///
/// The WAITS FOR column shows why a message has not run:
///
/// - `operator`: An operator must use `--retry`, `--drop` or `shardloom resume`.
///
/// - `due time`: The message is backing off after a failure.
///
/// - `older message`: An earlier message for the same key must run first.
///
/// - `disk space`: The owner's disk is full.
///
/// - `cluster time`: The node has not yet synchronized its time with the cluster.
///
/// - `execution`: The message is running, or its key or node is busy.
#[derive(Args)]
#[command(
    group = ArgGroup::new("change").args(["run", "drop"]),
    group = ArgGroup::new("all").args(["run_all", "drop_all"]).conflicts_with_all(["change", "after", "limit"]),
    after_help = "Examples:
  shardloom messages billing
  shardloom messages billing --dead-letters
  shardloom messages billing ada --retry 17
  shardloom messages billing ada --drop 17
  shardloom messages billing --retry-all"
)]
pub struct Messages {
    /// Workload name.
    workload: String,
    /// Select only messages for this key.
    key: Option<String>,
    /// List dead letters instead of pending messages.
    #[arg(long = "dead-letters", conflicts_with = "change")]
    given_up: bool,
    /// Maximum number of messages to list. Defaults to all.
    #[arg(long, value_name = "MESSAGES")]
    limit: Option<NonZeroUsize>,
    /// List the next page, starting after this key and message number.
    #[arg(long, num_args = 2, value_names = ["KEY", "NUMBER"], conflicts_with = "change")]
    #[arg(allow_hyphen_values = true)]
    after: Vec<String>,
    /// Retry the message with this number. A dead letter moves to the end of the key's queue.
    #[arg(long = "retry", value_name = "NUMBER", requires = "key")]
    run: Option<u64>,
    /// Delete the message with this number.
    #[arg(long, value_name = "NUMBER", requires = "key")]
    drop: Option<u64>,
    /// Retry all dead letters in order. If KEY is given, retry only that key's dead letters.
    #[arg(long = "retry-all")]
    run_all: bool,
    /// Delete all dead letters. If KEY is given, delete only that key's dead letters.
    #[arg(long)]
    drop_all: bool,
    /// Skip the confirmation prompt for `--drop-all`.
    #[arg(long)]
    yes: bool,
}

impl Messages {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        if self.run_all || self.drop_all {
            return self.change_all(global);
        }
        let change = match (self.run, self.drop) {
            (Some(number), _) => Some((number, Act::Run, "will be retried")),
            (_, Some(number)) => Some((number, Act::Drop, "was deleted")),
            (None, None) => None,
        };
        if let (Some((number, action, past_tense)), Some(key)) = (change, &self.key) {
            let change = MessageChange { key: key.clone(), number, act: action };
            let client = global.client()?;
            let changed = client.request(&CHANGE, &self.workload, &(), &change, LONG_TIMEOUT)?;
            if action == Act::Run {
                warn_if_paused(&client, &self.workload);
            }
            return global
                .output()
                .print(&changed.json, || format!("message {number} for {key} {past_tense}\n"));
        }
        let client = global.client()?;
        let page = self.list(&client, self.given_up)?;
        let has_dead_letters = || {
            let query = MessageListQuery {
                key: self.key.clone(),
                given_up: true,
                limit: Some(1),
                ..MessageListQuery::default()
            };
            client
                .request(&LIST, &self.workload, &query, &(), LONG_TIMEOUT)
                .is_ok_and(|page| !page.value.messages.is_empty())
        };
        let Page { items, more, unknown_shards, is_paused } = &page;
        let json = json!({ "is_paused": is_paused, "messages": items, "more": more, "unknown_shards": unknown_shards });
        global.output().print(&json, || {
            if !self.given_up && page.unknown_shards == 0 && has_dead_letters() {
                output::print_stderr("shardloom: dead letters are not shown; list them with --dead-letters");
            }
            page.to_text(&self.workload)
        })?;
        output::ensure_complete(page.unknown_shards)
    }

    fn change_all(&self, global: &Global) -> anyhow::Result<()> {
        let (action, outcome_label) =
            if self.run_all { (Act::Run, "queued for retry") } else { (Act::Drop, "deleted") };
        let (client, workload) = (global.client()?, &self.workload);
        // List all of them first, because a message that is rejected again comes back with a new number.
        let all_messages = self.list(&client, true)?.into_complete()?;
        if self.drop_all && !all_messages.is_empty() {
            PromptMode::detect(self.yes).guard(&format!(
                "This permanently deletes {} dead-lettered message(s) for {workload}.",
                all_messages.len()
            ))?;
        }
        let changes: Vec<MessageChange> = all_messages
            .into_iter()
            .map(|Message { key, number, .. }| MessageChange { key, number, act: action })
            .collect();
        let changed_count = dead_letters::change_all(&client, workload, action, &changes, |changes| {
            let request = ManyMessages { changes: changes.to_vec() };
            Ok(client.request(&CHANGE_MANY, workload, &(), &request, LONG_TIMEOUT)?.value.changed)
        })?;
        global.output().print(&json!({ "changed": changed_count }), || {
            format!("{changed_count} dead-lettered message(s) for {workload} {outcome_label}\n")
        })
    }

    fn list(&self, client: &Client, given_up: bool) -> anyhow::Result<Page<Message>> {
        let start = match &self.after[..] {
            [key, number] => Some((key.clone(), number.parse()?)),
            _ => None,
        };
        Ok(listing::collect(self.limit, |last: Option<&Message>, limit| {
            let (after_key, after_number) =
                last.map(|last| (last.key.clone(), last.number)).or(start.clone()).unzip();
            let query = MessageListQuery {
                key: self.key.clone(),
                given_up,
                after_key,
                after_number,
                limit: Some(limit),
            };
            Ok(to_page(client.request(&LIST, &self.workload, &query, &(), LONG_TIMEOUT)?.value))
        })?)
    }
}

fn to_page(list: shardloom_api::messages::Messages) -> Page<Message> {
    Page {
        items: list.messages,
        more: list.more,
        unknown_shards: list.unknown_shards,
        is_paused: list.is_paused,
    }
}

impl ListItem for Message {
    const PLURAL: &str = "messages";

    fn paused_note(workload: &str) -> String {
        format!("delivery is paused; run `shardloom resume {workload}` to resume it")
    }

    fn cursor(&self) -> [String; 2] {
        [self.key.clone(), self.number.to_string()]
    }

    fn table(messages: &[Message]) -> String {
        let mut table = Table::new(&[
            ("KEY", Align::Left),
            ("NUMBER", Align::Right),
            ("FROM", Align::Left),
            ("METHOD", Align::Left),
            ("BODY", Align::Left),
            ("WAITS FOR", Align::Left),
            ("LAST ERROR", Align::Left),
        ]);
        for message in messages {
            let sender = message.from_workload.as_ref().zip(message.from_key.as_ref());
            table.row([
                message.key.clone(),
                message.number.to_string(),
                sender.map_or_else(|| "a client".to_owned(), |(workload, key)| format!("{workload} {key}")),
                message.method.clone(),
                message.body.chars().take(BODY_PREVIEW_CHARS).collect(),
                terms::waits_for(&message.waits_for.to_string()).to_owned(),
                message.trouble.clone().unwrap_or_default(),
            ]);
        }
        table.to_string()
    }
}

/// The number of body characters shown in the table. `--json` has the full body.
const BODY_PREVIEW_CHARS: usize = 40;
