//! Rewinds an object to an earlier state, or copies that state to another key.

use anyhow::{Context, bail, ensure};
use serde_json::json;
use shardloom_api::calendar::{format_utc, now_unix_ms};
use shardloom_api::status::STATUS;
use shardloom_api::{Code, migrations};
use shardloom_backup::files::RowSink;
use shardloom_control::level::OWNER_REWINDS;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::timers::{Timer, TimerName};
use shardloom_protocol::objects::CommitMode;

use super::past::{PastFlags, PastObject, RowSelection, undo_hint};
use crate::client::Client;
use crate::global::Global;
use crate::output;
use crate::prompt::PromptMode;
use crate::staged_object::{ObjectContents, StagedRestore, is_rejection};

/// The number of overdue timers that the prompt names.
const TIMERS_LISTED_MAX: usize = 20;

pub(super) fn rewind(
    global: &Global,
    client: &Client,
    flags: &PastFlags,
    workload: &str,
    key: &str,
    force: bool,
    prompt: PromptMode,
) -> anyhow::Result<()> {
    // During a rolling upgrade, the rows must be downloaded and uploaded. If a scoped token cannot read the
    // status, assume the current level: a node at an older one rejects the commit.
    let formats = client.read(&STATUS).ok().and_then(|status| status.value.formats);
    let owner_stages = formats.is_none_or(|formats| formats.level >= OWNER_REWINDS.0);
    let selection = if owner_stages { RowSelection::Timers } else { RowSelection::All };
    let past = &flags.read_selection(global, workload, key, selection)?;
    let unix_ms = past.unix_ms;
    let state = past.history.context("the state is not from the object's history")?;
    let time = format_utc(unix_ms);
    let row_count = past.row_count();
    let emptiness = if row_count == 0 { ", when it had none" } else { "" };
    prompt.guard(&format!(
        "The values, database and timers of {key:?} in {workload} will be rewound to {time}{emptiness}. This \
         discards all later writes. Messages are neither recalled nor replayed.{}",
        describe_overdue_timers(past)?
    ))?;
    let read = |sink: &mut RowSink<'_>| past.rows().try_for_each(|row| sink(row?));
    let mode = match owner_stages {
        true => CommitMode::RewindTo { state, force },
        false => CommitMode::Rewind { history: state.history, force },
    };
    let contents = ObjectContents { workload, key, mode, row_count, read: &read };
    let point = StagedRestore::begin(client, contents)?.complete()?;
    let reply = json!({ "workload": workload, "key": key, "unix_ms": unix_ms, "restore_point": point });
    global.output().print(&reply, || {
        format!("rewound {key:?} in {workload} to {time}\n{}", undo_hint(workload, key, point))
    })
}

/// Warns if the version whose writes are undone can repeat them.
pub(super) fn warn_if_deployed(client: &Client, workload: &str, version: u64) -> anyhow::Result<()> {
    if client.read_resource(&migrations::LIST, workload)?.value.version == version {
        output::print_stderr(format!(
            "shardloom: warning: version {version} is still deployed, so the next call runs its migrations \
             and code again. First run `shardloom rollback {workload}`"
        ));
    }
    Ok(())
}

pub(super) fn copy(
    global: &Global,
    client: &Client,
    past: &PastObject<'_>,
    copy_key: &str,
) -> anyhow::Result<()> {
    let PastObject { workload, key, unix_ms, .. } = *past;
    let time = format_utc(unix_ms);
    let values = || past.rows().filter(|row| !row.as_ref().is_ok_and(|row| row.key[0] == TIMERS));
    ensure!(values().next().is_some(), "{key:?} had no data at {time}, so there is nothing to copy");
    let read = |sink: &mut RowSink<'_>| values().try_for_each(|row| sink(row?));
    let contents = ObjectContents {
        workload,
        key: copy_key,
        mode: CommitMode::IfAbsent,
        row_count: past.row_count(),
        read: &read,
    };
    match StagedRestore::begin(client, contents)?.complete() {
        Err(error) if is_rejection(&error, &[Code::Conflict]) => {
            bail!("{copy_key:?} already has data in {workload}, and is unchanged: pass another key to --as")
        }
        result => result?,
    };
    let reply = json!({ "workload": workload, "key": copy_key, "from_key": key, "unix_ms": unix_ms });
    global.output().print(&reply, || format!("copied the state of {key:?} at {time} to {copy_key:?}"))
}

fn describe_overdue_timers(past: &PastObject<'_>) -> anyhow::Result<String> {
    let mut lines = Vec::new();
    for row in past.rows() {
        let row = row?;
        if let Some(name) = TimerName::from_row(&row.key).filter(|_| row.key[0] == TIMERS) {
            let timer = Timer::decode(&row.value)?;
            let due = timer.schedule.due.filter(|due| *due <= now_unix_ms());
            lines.extend(
                due.map(|due| {
                    format!("\n  {:?} calls {:?}, due {}", name.name, timer.method, format_utc(due))
                }),
            );
        }
    }
    Ok(match lines.len() {
        0 => String::new(),
        count => format!(
            "\n{count} overdue timer(s) will run again, as will any later workflow steps:{}",
            lines[..count.min(TIMERS_LISTED_MAX)].concat()
        ),
    })
}
