//! `shardloom query`: runs a query on every object of a workload.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use shardloom_api::objects::{AskLine, AskQuery, QUERY_ALL};

use super::invocation::{Invocation, InvocationArgs};
use crate::client::{LONG_TIMEOUT, OutgoingRequest};
use crate::global::Global;

/// The idle timeout. It is long because objects with empty replies produce no output.
const IDLE_TIMEOUT: Duration = LONG_TIMEOUT;

/// Run a read-only query on every object of a workload.
///
/// Prints one line of JSON for each non-empty reply, then a line with the number of objects queried. The
/// method must not write. Exits with 1 if any object or shard fails to reply.
///
/// For a `wasi:http` component, the method is the request path. To query one object, use `shardloom call`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom query counter count
  shardloom query carts holds tea --prefix customer-7
  shardloom query boards summary --body @filter.txt")]
pub struct Query {
    /// Workload name.
    workload: String,
    #[command(flatten)]
    invocation: InvocationArgs,
    /// Query only objects whose keys start with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
}

impl Query {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let Invocation { method, body } = self.invocation.read()?;
        let query = AskQuery { method, prefix: self.prefix };
        let mut lines = ResultWriter { out: io::stdout(), line: Vec::new(), errors: 0, unanswered: None };
        global.client()?.stream(
            OutgoingRequest::for_endpoint(&QUERY_ALL, &self.workload, &query).body(&body),
            IDLE_TIMEOUT,
            &mut lines,
        )?;
        let Some(shards) = lines.unanswered else { bail!("the response was cut short; run the query again") };
        ensure!(
            lines.errors == 0,
            "the query failed for {} object(s); see the errors in the output",
            lines.errors
        );
        ensure!(shards == 0, "{shards} shard(s) did not respond; check `shardloom status`");
        Ok(())
    }
}

/// Forwards result lines and counts the failures that they report.
struct ResultWriter<W> {
    out: W,
    /// The incomplete current line.
    line: Vec<u8>,
    errors: u64,
    /// The number of shards that did not respond. Set when the last line arrives.
    unanswered: Option<usize>,
}

impl<W: Write> Write for ResultWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend(part);
            if !part.ends_with(b"\n") {
                continue;
            }
            match serde_json::from_slice(&self.line) {
                Ok(AskLine::Error { .. }) => self.errors += 1,
                Ok(AskLine::End { unanswered_shards, .. }) => self.unanswered = Some(unanswered_shards.len()),
                _ => {}
            }
            self.out.write_all(&std::mem::take(&mut self.line))?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
