//! Tries migrations on all objects of a workload, for a client that may see neither keys nor rows.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, Stream, StreamExt};
use shardloom::calls::lookup::check_not_restoring;
use shardloom::problem::{Code, Problem};
use shardloom_api::migrations::CheckLine;
use shardloom_protocol::migrations::{MigrateCommand, MigrationReport, MigrationScript};
use shardloom_protocol::objects::{ObjectCommand, ObjectsRequest};
use tokio::time::{Instant, sleep};

use crate::objects::inspect;
use crate::objects::paging::PAGE_ROWS_MAX;
use crate::objects::sql::{decode_reply, run_command};
use crate::server::NodeServer;

/// Maximum number of objects in a sample, whose keys the node holds in memory.
pub const SAMPLE_OBJECTS_MAX: usize = 100_000;
/// The number of objects checked at a time. It leaves most of a small cluster to its clients.
const CONCURRENCY: usize = 4;
/// How long a page or an object is retried. It covers a failover.
const RETRY_FOR: Duration = Duration::from_secs(60);
/// The delay between two attempts. A handover takes about as long.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The errors whose messages name only tables, columns and constraints. Others can quote a value.
const SCHEMA_ERRORS: [&str; 4] = [
    "SQLITE_CONSTRAINT_UNIQUE",
    "SQLITE_CONSTRAINT_PRIMARYKEY",
    "SQLITE_CONSTRAINT_NOTNULL",
    "SQLITE_CONSTRAINT_CHECK",
];

pub struct MigrationCheck {
    pub server: Arc<NodeServer>,
    pub workload: String,
    /// Must be a dry run.
    pub command: MigrateCommand,
    pub sample: Option<usize>,
}

/// The position in the list of objects.
#[derive(Default)]
struct KeyCursor {
    after: Option<String>,
    listed: usize,
    is_done: bool,
}

impl MigrationCheck {
    /// Streams the lines of the response. Objects are checked only as fast as the lines are consumed.
    pub fn lines(self) -> impl Stream<Item = CheckLine> {
        let pages = stream::unfold(Some((Arc::new(self), KeyCursor::default())), async |state| {
            let (check, mut cursor) = state?;
            let last = |line| Some((stream::iter([line]).boxed(), None));
            if cursor.is_done {
                return last(CheckLine::Objects(cursor.listed));
            }
            let keys = match check.next_keys(&mut cursor).await {
                Ok(keys) => keys,
                Err(problem) => return last(stopped(&problem)),
            };
            let shared = Arc::clone(&check);
            let lines = stream::iter(keys).map(move |key| Arc::clone(&shared).check_object(key));
            Some((lines.buffered(CONCURRENCY).boxed(), Some((check, cursor))))
        });
        let lines: BoxStream<'static, CheckLine> = pages.flatten().boxed();
        // The stream ends with the first line that is not a report.
        stream::unfold(Some(lines), |lines| async move {
            let mut lines = lines?;
            let line = lines.next().await?;
            let rest = matches!(line, CheckLine::Report(_)).then_some(lines);
            Some((line, rest))
        })
    }

    /// Returns the next page of keys, or the whole sample.
    async fn next_keys(&self, cursor: &mut KeyCursor) -> Result<Vec<String>, Problem> {
        let Some(size) = self.sample else { return self.next_page(cursor).await };
        let mut reservoir = Vec::new();
        while !cursor.is_done {
            let first_index = cursor.listed;
            for (index, key) in (first_index..).zip(self.next_page(cursor).await?) {
                if index < size {
                    reservoir.push(key);
                } else if let Some(slot) = reservoir.get_mut(rand::random_range(0..=index)) {
                    *slot = key;
                }
            }
        }
        Ok(reservoir)
    }

    async fn next_page(&self, cursor: &mut KeyCursor) -> Result<Vec<String>, Problem> {
        let (workload, after) = (self.workload.clone(), cursor.after.take());
        let request = ObjectsRequest { workload, prefix: String::new(), after, limit: PAGE_ROWS_MAX };
        let keys = with_retry(|| self.fetch_page(&request)).await?;
        cursor.listed += keys.len();
        (cursor.after, cursor.is_done) = (keys.last().cloned(), keys.len() < PAGE_ROWS_MAX);
        Ok(keys)
    }

    async fn fetch_page(&self, request: &ObjectsRequest) -> Result<Vec<String>, Problem> {
        let (keys, unknown_shards) = inspect::page(&self.server, request).await;
        check_not_restoring(&self.server.cluster.view(), &self.workload)?;
        match unknown_shards.len() {
            0 => Ok(keys),
            count => Err(Problem::new(Code::ShardUnavailable, format!("{count} shard(s) did not respond"))),
        }
    }

    async fn check_object(self: Arc<Self>, key: String) -> CheckLine {
        let command = || ObjectCommand::Migrate(Box::new(self.command.clone()));
        let reply = with_retry(|| run_command(&self.server, &self.workload, &key, command())).await;
        match reply.and_then(|reply| decode_reply::<MigrationReport>(&reply)) {
            Ok(mut report) => {
                report.error = report.error.map(|error| redact(&error, &self.command.migrations));
                CheckLine::Report(report)
            }
            Err(problem) => stopped(&problem),
        }
    }
}

async fn with_retry<T, F>(attempt: impl Fn() -> F) -> Result<T, Problem>
where
    F: Future<Output = Result<T, Problem>>,
{
    let deadline = Instant::now() + RETRY_FOR;
    loop {
        match attempt().await {
            Err(Problem { code, .. })
                if (code.is_transient() || code == Code::OwnerLost) && Instant::now() < deadline => {}
            result => return result,
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Omits the problem's detail, which can name a key.
fn stopped(problem: &Problem) -> CheckLine {
    CheckLine::Stopped(problem.body().code.to_string())
}

/// Rebuilds an error from the parts that cannot come from a row: SQLite's code, and the client's own name for
/// the migration.
fn redact(error: &str, migrations: &[MigrationScript]) -> String {
    const HIDDEN: &str = "the reason is shown only to an admin, because it may quote a row";
    let Some((code, message)) = error.split_once(": ").filter(|(code, _)| code.starts_with("SQLITE_")) else {
        let is_timeout = error.starts_with("the migrations did not finish");
        return if is_timeout { error } else { HIDDEN }.to_owned();
    };
    if SCHEMA_ERRORS.contains(&code) {
        return error.to_owned();
    }
    for (number, MigrationScript { name, .. }) in (1..).zip(migrations) {
        if message.starts_with(&format!("migration {name:?} failed")) {
            return format!("{code}: migration {name:?} failed; {HIDDEN}");
        }
        if message.starts_with(&format!("migration {number} is {name:?}, but")) {
            return format!("migration {number} ({name:?}) differs from the one that the object has applied");
        }
    }
    format!("{code}: {HIDDEN}")
}
