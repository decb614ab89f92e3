//! Downloads an earlier state of an object, from its history or from a backup.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use shardloom_api::calendar::{format_utc, now_unix_ms, parse_time};
use shardloom_api::history::{PAST, PastQuery};
use shardloom_api::status::STATUS;
use shardloom_backup::files::RowSink;
use shardloom_objects::expiry::{decode_expiry, parse_ttl_row, ttl_row};
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::{StateView, object};
use shardloom_protocol::history::{Moment, PastPage, PastRequest, PastState};
use shardloom_protocol::shard_file::StateRow;

use super::saved_object;
use super::selector::ObjectSelector;
use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::commands::durable_objects;
use crate::global::Global;
use crate::row_file::RowFile;
use crate::shard_work::with_retry_if;
use crate::shell::quote;
use crate::staged_object::may_succeed_later;
use crate::{duration, output, progress};

/// The flags that select an earlier state.
#[derive(Args)]
#[group(id = "past")]
pub(crate) struct PastFlags {
    /// Use the object's state at this time: an age such as `10m`, or a time such as `2026-03-01T09:30Z`.
    ///
    /// The state has no later write, and may lack the writes of one interval before it. With a backup URL,
    /// this selects the newest backup that had finished by then.
    #[arg(long, value_name = "TIME", value_parser = parse_moment, conflicts_with_all = ["before_version", "point"])]
    at: Option<Moment>,
    /// Use the object's state just before this version of the workload first wrote to it.
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["point", "backup"])]
    pub(crate) before_version: Option<u64>,
    /// Use this restore point of the object. See `shardloom history`.
    #[arg(long, value_name = "NUMBER", conflicts_with = "backup")]
    point: Option<u64>,
    /// Read the object from a backup directory or `s3://` URL, instead of its history.
    #[arg(long, value_name = "BACKUP")]
    pub(crate) backup: Option<PathBuf>,
}

/// An object's values, database and timers at an earlier time.
pub(crate) struct PastObject<'a> {
    pub(crate) workload: &'a str,
    pub(crate) key: &'a str,
    pub(crate) unix_ms: u64,
    /// The state's place in the object's history, unless it is from a backup.
    pub(crate) history: Option<PastState>,
    /// The rows of the extract, under the object's prefix.
    pub(crate) file: Arc<RowFile>,
}

/// The rows to download from an object's history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowSelection {
    All,
    /// The timers, and enough other rows to tell whether there were any.
    Timers,
}

fn parse_moment(text: &str) -> Result<Moment, String> {
    let age = text.trim().trim_end_matches("ago").trim_end();
    let age = duration::parse(age)
        .filter(|_| age.contains(char::is_alphabetic))
        .and_then(|age| age.as_millis().try_into().ok());
    age.map(Moment::AgoMs).or_else(|| parse_time(text).map(Moment::UnixMs)).ok_or_else(|| {
        "expected an age such as 90s, 10m or 2h, or a time with its zone, such as 2026-03-01T09:30Z or \
         2026-03-01T10:30+01:00"
            .to_owned()
    })
}

impl PastFlags {
    pub(crate) fn moment(&self) -> Option<Moment> {
        self.at.or(self.before_version.map(Moment::BeforeVersion)).or(self.point.map(Moment::Point))
    }

    pub(crate) fn is_set(&self) -> bool {
        self.moment().is_some() || self.backup.is_some()
    }

    /// Returns the value of `--at` by this machine's clock.
    pub(crate) fn unix_ms(&self) -> Option<u64> {
        match self.at? {
            Moment::UnixMs(time) => Some(time),
            Moment::AgoMs(age) => Some(now_unix_ms().saturating_sub(age)),
            Moment::BeforeVersion(_) | Moment::Point(_) => None,
        }
    }

    /// Downloads the state, and prints its actual time.
    pub(crate) fn read<'a>(
        &self,
        global: &Global,
        workload: &'a str,
        key: &'a str,
    ) -> anyhow::Result<PastObject<'a>> {
        self.read_selection(global, workload, key, RowSelection::All)
    }

    pub(super) fn read_selection<'a>(
        &self,
        global: &Global,
        workload: &'a str,
        key: &'a str,
        selection: RowSelection,
    ) -> anyhow::Result<PastObject<'a>> {
        let mut file = RowFile::create()?;
        let prefix = object::prefix(key);
        let mut store = |row: StateRow| file.insert([&prefix[..], &row.key].concat().into(), &row.value);
        let explain = |error| durable_objects::explain_failure(global, workload, key, error);
        let (unix_ms, history, source) = if let Some(location) = &self.backup {
            // A backup can be read without a cluster.
            let cluster = global
                .client()
                .and_then(|client| client.read(&STATUS))
                .ok()
                .map(|status| status.value.cluster_id);
            let object = ObjectSelector { workload, key, unix_ms: self.unix_ms() };
            let backup = saved_object::read_state(object, location, cluster.as_deref(), &mut store)
                .map_err(explain)?;
            let origin = if cluster.is_some_and(|cluster| cluster != backup.manifest.cluster) {
                " of another cluster"
            } else {
                ""
            };
            (
                backup.manifest.begun_at_unix_s.saturating_mul(1_000),
                None,
                format!("the backup {}{origin}", backup.location.display()),
            )
        } else {
            let moment = self.moment().context("pass --at, --before-version, --point or --backup")?;
            let client = global.client()?;
            let spinner = progress::spinner("reading the object's history");
            let result = download(&client, workload, key, moment, selection, &mut store);
            spinner.finish_and_clear();
            let (unix_ms, history) = result.map_err(explain)?;
            if file.keys(&[], None).next().is_none() {
                durable_objects::check_key(&client, workload, key)?;
            }
            let note = if self.at.is_some() {
                ". It lacks any writes between that time and the requested one"
            } else {
                ""
            };
            (unix_ms, Some(history), format!("its history{note}"))
        };
        output::print_stderr(format!(
            "shardloom: using the state of {key:?} at {}, from {source}",
            format_utc(unix_ms)
        ));
        Ok(PastObject { workload, key, unix_ms, history, file: Arc::new(file) })
    }
}

/// Returns the state's time, and its place in the history.
fn download(
    client: &Client,
    workload: &str,
    key: &str,
    moment: Moment,
    selection: RowSelection,
    sink: &mut RowSink<'_>,
) -> anyhow::Result<(u64, PastState)> {
    let is_transient = |error: &anyhow::Error| {
        may_succeed_later(error) && !matches!(error.downcast_ref(), Some(ClientError::Unreachable { .. }))
    };
    let mut request = PastRequest::First(moment);
    let mut unix_ms = 0;
    loop {
        let page: PastPage = with_retry_if(&format!("reading the history of {key:?}"), is_transient, || {
            let outgoing = OutgoingRequest::for_endpoint(&PAST, workload, &PastQuery::new(key, &request));
            Ok(postcard::from_bytes(&client.send(outgoing.deadline(LONG_TIMEOUT))?.body)?)
        })?;
        unix_ms = page.unix_ms.unwrap_or(unix_ms);
        let skips_values = selection == RowSelection::Timers && !page.rows.is_empty();
        page.rows.into_iter().try_for_each(|(key, value)| sink(StateRow { key, value }))?;
        let Some(mut start) = page.next else { return Ok((unix_ms, page.state)) };
        if skips_values {
            start = start.max(Bytes::from_static(&[TIMERS]));
        }
        request = PastRequest::Next(page.state, start);
    }
}

impl PastObject<'_> {
    pub(crate) fn row_count(&self) -> usize {
        self.file.keys(&[], None).count()
    }

    /// Returns the rows of the extract in order, without the values that have expired.
    pub(crate) fn rows(&self) -> impl DoubleEndedIterator<Item = anyhow::Result<StateRow>> {
        // For history, the owner has removed them by the cluster's clock.
        let now = if self.history.is_some() { 0 } else { now_unix_ms() };
        let prefix = object::prefix(self.key);
        let read = move |stored: &Bytes| {
            let key = stored.slice(prefix.len()..);
            let ttl =
                self.file.get(&[prefix.clone(), ttl_row(parse_ttl_row(&key).unwrap_or(&key))].concat())?;
            let is_live = ttl.as_deref().and_then(decode_expiry).is_none_or(|time| time > now);
            Ok(self.file.get(stored)?.filter(|_| is_live).map(|value| StateRow { key, value }))
        };
        self.file.keys(&[], None).map(read).filter_map(Result::transpose)
    }
}

/// Returns the line that follows an operator's change, or nothing if the workload records no history.
pub(crate) fn undo_hint(workload: &str, key: &str, point: Option<u64>) -> String {
    point.map_or_else(String::new, |point| {
        format!(
            "to undo this and all later writes: shardloom restore --workload {} --key={} --point {point}{}\n",
            quote(workload),
            quote(key),
            crate::hints::target_flags()
        )
    })
}
