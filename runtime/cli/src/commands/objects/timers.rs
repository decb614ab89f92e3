//! `shardloom timers`, `pause` and `resume`: manage a workload's timers.

use std::num::NonZeroUsize;

use anyhow::ensure;
use clap::{ArgGroup, Args};
use serde_json::json;
use shardloom_api::timers::{
    Act, CHANGE, CHANGE_MANY, LIST, ManyTimers, PAUSE, RESUME, Timer, TimerChange, TimerListQuery,
};
use shardloom_api::{Code, calendar, workloads};

use super::dead_letters::{self, warn_if_paused};
use super::listing::{self, ListItem, Page};
use crate::application_members::{ApplicationFlag, Members, change_including_shared, format_names};
use crate::client::{Client, ClientError, LONG_TIMEOUT};
use crate::commands::durable_objects;
use crate::gateway_links::GatewayLinks;
use crate::global::Global;
use crate::prompt::PromptMode;
use crate::table::{Align, Table};
use crate::{output, progress, terms};

/// List, run or drop a workload's timers.
///
/// A timer is dead-lettered after ten failed attempts, or as soon as the handler rejects the call. A one-shot
/// timer then does not fire until you retry it with `--run` or `--retry-all`. A repeating timer continues at
/// its next due time.
///
/// Changes made with this command never run concurrently with a call to the key. They are recorded in the
/// audit log.
///
/// The WAITS FOR column shows why a timer has not run:
///
/// - `operator`: An operator must use `--run`, `--drop` or `shardloom resume`.
///
/// - `due time`: The timer is not due yet, or is backing off after a failure.
///
/// - `disk space`: The owner's disk is full.
///
/// - `cluster time`: The node has not yet synchronized its time with the cluster.
///
/// - `execution`: The timer is running, or its key or node is busy.
#[derive(Args)]
#[command(
    group = ArgGroup::new("change").args(["run", "drop"]),
    group = ArgGroup::new("all").args(["run_all", "drop_all"]).conflicts_with_all(["change", "after", "limit"]),
    after_help = "Examples:
  shardloom timers rooms
  shardloom timers rooms room-7
  shardloom timers rooms --dead-letters
  shardloom timers rooms room-7 --run release
  shardloom timers rooms room-7 --drop release
  shardloom timers rooms --retry-all"
)]
pub struct Timers {
    /// Workload name.
    workload: String,
    /// Select only timers for this key.
    key: Option<String>,
    /// List only dead-lettered timers. A repeating timer stays in this list until a later run succeeds.
    #[arg(long = "dead-letters", conflicts_with = "change")]
    given_up: bool,
    /// Maximum number of timers to list. Defaults to all.
    #[arg(long, value_name = "TIMERS")]
    limit: Option<NonZeroUsize>,
    /// List the next page, starting after this key and timer name.
    #[arg(long, num_args = 2, value_names = ["KEY", "NAME"], conflicts_with = "change")]
    #[arg(allow_hyphen_values = true)]
    after: Vec<String>,
    /// Run the timer with this name now.
    #[arg(long, value_name = "NAME", requires = "key")]
    run: Option<String>,
    /// Delete the timer with this name.
    #[arg(long, value_name = "NAME", requires = "key")]
    drop: Option<String>,
    /// Retry all dead-lettered timers. If KEY is given, retry only that key's timers.
    #[arg(long = "retry-all")]
    run_all: bool,
    /// Delete all dead-lettered one-shot timers. If KEY is given, delete only that key's timers.
    ///
    /// To delete a repeating timer, use `--drop`.
    #[arg(long)]
    drop_all: bool,
    /// Skip the confirmation prompt for `--drop-all`.
    #[arg(long)]
    yes: bool,
}

/// Pause a workload's timers and message delivery.
///
/// The workload still serves calls. Run `shardloom resume` to end the pause.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom pause rooms
  shardloom pause --app tracker")]
pub struct Pause {
    /// Workload name.
    #[arg(required_unless_present = "app", conflicts_with = "app")]
    workload: Option<String>,
    #[command(flatten)]
    application: ApplicationFlag,
}

/// Resume a workload's timers and message delivery.
///
/// Use this after `shardloom pause` or a restore. Overdue timers and messages run immediately. A repeating
/// timer runs only once to catch up, even if it missed several runs.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom resume rooms
  shardloom resume --app tracker
  shardloom resume --all")]
pub struct Resume {
    /// Workload name.
    #[arg(required_unless_present_any = ["app", "all"], conflicts_with = "app")]
    workload: Option<String>,
    #[command(flatten)]
    application: ApplicationFlag,
    /// Resume every paused workload.
    #[arg(long, conflicts_with_all = ["workload", "app"])]
    all: bool,
}

impl Timers {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        if self.run_all || self.drop_all {
            return self.change_all(global);
        }
        let change = match (&self.run, &self.drop) {
            (Some(name), _) => Some((name, Act::Run, "triggered")),
            (_, Some(name)) => Some((name, Act::Drop, "deleted")),
            (None, None) => None,
        };
        if let (Some((name, action, past_tense)), Some(key)) = (change, &self.key) {
            let change = TimerChange { key: key.clone(), name: name.clone(), act: action, given_up: false };
            let client = global.client()?;
            let changed =
                client.request(&CHANGE, &self.workload, &(), &change, LONG_TIMEOUT).map_err(|error| {
                    durable_objects::explain_failure(global, &self.workload, key, error.into())
                })?;
            if action == Act::Run {
                warn_if_paused(&client, &self.workload);
            }
            return global.output().print(&changed.json, || format!("{past_tense} timer {name} of {key}\n"));
        }
        let client = global.client()?;
        let page = self.list(&client, self.given_up)?;
        if let Some(key) = &self.key
            && page.items.is_empty()
        {
            durable_objects::check_key(&client, &self.workload, key)?;
        }
        let Page { items, more, unknown_shards, is_paused } = &page;
        let json = json!({ "is_paused": is_paused, "timers": items, "more": more, "unknown_shards": unknown_shards });
        global.output().print(&json, || page.to_text(&self.workload))?;
        output::ensure_complete(page.unknown_shards)
    }

    fn change_all(&self, global: &Global) -> anyhow::Result<()> {
        let (action, outcome_label) =
            if self.run_all { (Act::Run, "retrying") } else { (Act::Drop, "deleted") };
        let (client, workload) = (global.client()?, &self.workload);
        let mut all_timers = self.list(&client, true)?.into_complete()?;
        if let Some(key) = &self.key
            && all_timers.is_empty()
        {
            durable_objects::check_key(&client, workload, key)?;
        }
        all_timers.retain(|timer| self.run_all || timer.due_unix_ms.is_none());
        if self.drop_all && !all_timers.is_empty() {
            PromptMode::detect(self.yes).guard(&format!(
                "{} dead-lettered timer(s) of {workload} will be deleted and will never run.",
                all_timers.len()
            ))?;
        }
        let changes: Vec<TimerChange> = all_timers
            .into_iter()
            .map(|Timer { key, name, .. }| TimerChange { key, name, act: action, given_up: true })
            .collect();
        let send = |changes: &[TimerChange]| change_many(&client, workload, changes);
        let changed_count = dead_letters::change_all(&client, workload, action, &changes, send)?;
        global.output().print(&json!({ "changed": changed_count }), || {
            format!("{outcome_label} {changed_count} dead-lettered timer(s) of {workload}\n")
        })
    }

    fn list(&self, client: &Client, given_up: bool) -> Result<Page<Timer>, ClientError> {
        listing::collect(self.limit, |last: Option<&Timer>, limit| {
            let mut cursor = last.map_or_else(|| self.after.clone(), |last| last.cursor().into()).into_iter();
            let (after_key, after_name) = (cursor.next(), cursor.next());
            let query =
                TimerListQuery { key: self.key.clone(), given_up, after_key, after_name, limit: Some(limit) };
            Ok(to_page(client.request(&LIST, &self.workload, &query, &(), LONG_TIMEOUT)?.value))
        })
    }
}

/// Returns the number of timers that were found.
fn change_many(client: &Client, workload: &str, changes: &[TimerChange]) -> Result<usize, ClientError> {
    let request = ManyTimers { changes: changes.to_vec() };
    Ok(client.request(&CHANGE_MANY, workload, &(), &request, LONG_TIMEOUT)?.value.changed)
}

fn to_page(list: shardloom_api::timers::Timers) -> Page<Timer> {
    Page {
        items: list.timers,
        more: list.more,
        unknown_shards: list.unknown_shards,
        is_paused: list.is_paused,
    }
}

impl ListItem for Timer {
    const PLURAL: &str = "timers";

    fn paused_note(workload: &str) -> String {
        format!("timers are paused; run `shardloom resume {workload}` to resume them")
    }

    fn cursor(&self) -> [String; 2] {
        [self.key.clone(), self.name.clone()]
    }

    fn table(timers: &[Timer]) -> String {
        let mut table = Table::new(&[
            ("KEY", Align::Left),
            ("NAME", Align::Left),
            ("DUE", Align::Left),
            ("EVERY", Align::Right),
            ("METHOD", Align::Left),
            ("ATTEMPTS", Align::Right),
            ("WAITS FOR", Align::Left),
            ("LAST ERROR", Align::Left),
        ]);
        for timer in timers {
            table.row([
                timer.key.clone(),
                timer.name.clone(),
                timer.due_unix_ms.map_or_else(|| "dead letter".to_owned(), calendar::format_utc),
                timer
                    .every_ms
                    .map(|interval_ms| format!("{} s", interval_ms as f64 / 1000.0))
                    .unwrap_or_default(),
                timer.method.clone(),
                timer.due_unix_ms.map(|_| timer.tries.to_string()).unwrap_or_default(),
                terms::waits_for(&timer.waits_for.to_string()).to_owned(),
                timer.trouble.clone().unwrap_or_default(),
            ]);
        }
        table.to_string()
    }
}

impl Pause {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let pause = |name: &str| client.request(&PAUSE, name, &(), &(), LONG_TIMEOUT);
        if let Some(application) = &self.application.app {
            return change_application(global, &client, application, "paused", pause);
        }
        let name = self.workload.unwrap_or_default();
        global
            .output()
            .print(&pause(&name)?.json, || format!("paused timers and message delivery for {name}\n"))
    }
}

impl Resume {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let resume = |name: &str| client.request(&RESUME, name, &(), &(), LONG_TIMEOUT);
        if let Some(application) = &self.application.app {
            return change_application(global, &client, application, "resumed", resume);
        }
        let Some(name) = &self.workload else {
            let resumed_workloads = resume_all(&client)?;
            return global.output().print(&json!({ "resumed": resumed_workloads }), || {
                format!("resumed timers and message delivery for {} workload(s)\n", resumed_workloads.len())
            });
        };
        let response = resume(name)?;
        let links = GatewayLinks::read(&client, name);
        global.output().print(&response.json, || match links.is_gateway {
            true => format!("{name} is a gateway, and has no timers or messages to resume\n"),
            false => format!("resumed timers and message delivery for {name}\n"),
        })?;
        links.suggest_application(name);
        Ok(())
    }
}

/// Pauses or resumes the workloads of an application.
fn change_application<T>(
    global: &Global,
    client: &Client,
    application: &str,
    past_tense: &str,
    change: impl Fn(&str) -> Result<T, ClientError>,
) -> anyhow::Result<()> {
    let members = Members::read(client, application)?;
    let targets = members.running_objects()?;
    change_including_shared(&targets, |member| change(&member.name))?;
    let names = Vec::from_iter(targets.iter().map(|member| &member.name));
    global.output().print(&json!({ past_tense: names }), || {
        format!("{past_tense} timers and message delivery for {}\n", format_names(targets))
    })
}

/// Returns the names of the resumed workloads. A workload that cannot be resumed does not block the others.
fn resume_all(client: &Client) -> anyhow::Result<Vec<String>> {
    let mut paused_workloads = client.read(&workloads::LIST)?.value;
    paused_workloads.retain(|workload| workload.paused);
    let bar = progress::count("workloads resumed", paused_workloads.len() as u64);
    let (total, mut resumed_workloads) = (paused_workloads.len(), Vec::new());
    for workload in paused_workloads {
        match client.request(&RESUME, &workload.name, &(), &(), LONG_TIMEOUT) {
            Ok(_) => resumed_workloads.push(workload.name),
            Err(ClientError::Rejected { problem, .. })
                if problem.is(Code::Refused) || problem.is(Code::UnknownWorkload) =>
            {
                bar.suspend(|| {
                    output::print_stderr(format!("shardloom: {}: {}", workload.name, problem.detail))
                });
            }
            Err(error) => {
                let context = format!("resumed {} of {total} workload(s)", resumed_workloads.len());
                return Err(anyhow::Error::from(error).context(context));
            }
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    ensure!(
        resumed_workloads.len() == total,
        "resumed only {} of {total} workload(s)",
        resumed_workloads.len()
    );
    Ok(resumed_workloads)
}
