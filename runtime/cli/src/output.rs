//! Command output on stdout: human-readable text, or a single JSON value.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use serde_json::Value;

use shardloom_api::text::{escape_json, escape_multiline};

use crate::hints::retarget;
use crate::terminal::{LineStyle, colorize};

/// How long an exiting process waits for its final message to be written.
const FINAL_MESSAGE_WAIT: Duration = Duration::from_secs(5);

/// Prints results as text or JSON.
pub struct Output {
    json: bool,
}

impl Output {
    pub fn new(json: bool) -> Self {
        Self { json }
    }

    pub fn is_json(&self) -> bool {
        self.json
    }

    /// Prints a result, either as JSON or as `text`.
    pub fn print(&self, value: &Value, text: impl FnOnce() -> String) -> anyhow::Result<()> {
        self.print_colored(value, text, |_| LineStyle::Plain)
    }

    /// Like [`Output::print`], for stored data. It leaves text that resembles a suggested command unchanged.
    pub(crate) fn print_data(&self, value: &Value, text: impl FnOnce() -> String) -> anyhow::Result<()> {
        self.print_styled(value, text, |_| LineStyle::Plain)
    }

    /// Like [`Output::print`], but colours each line by its severity.
    pub(crate) fn print_colored(
        &self,
        value: &Value,
        text: impl FnOnce() -> String,
        line_style: impl Fn(&str) -> LineStyle,
    ) -> anyhow::Result<()> {
        self.print_styled(value, || retarget(&text()).into_owned(), line_style)
    }

    fn print_styled(
        &self,
        value: &Value,
        text: impl FnOnce() -> String,
        line_style: impl Fn(&str) -> LineStyle,
    ) -> anyhow::Result<()> {
        let mut output_text = if self.json {
            escape_json(&serde_json::to_string_pretty(value)?)
        } else {
            colorize(&escape_multiline(&text()), line_style)
        };
        if !output_text.is_empty() && !output_text.ends_with('\n') {
            output_text.push('\n');
        }
        self.print_bytes(output_text.as_bytes())
    }

    /// Prints a workload's reply: as sanitized text on a terminal, and unchanged otherwise.
    pub fn print_reply(&self, bytes: &[u8]) -> anyhow::Result<()> {
        if io::stdout().is_terminal() {
            return self.print_bytes(escape_multiline(&String::from_utf8_lossy(bytes)).as_bytes());
        }
        self.print_bytes(bytes)
    }

    /// Prints bytes unchanged.
    pub fn print_bytes(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(bytes)?;
        out.flush()?;
        Ok(())
    }
}

/// Prints a line to stderr, ignoring write errors.
pub fn print_stderr(message: impl Display) {
    let _ = writeln!(io::stderr(), "{}", retarget(&message.to_string()));
}

/// Prints a line to stdout, ignoring write errors, for commands that keep running without a reader.
pub fn print_stdout(message: impl Display) {
    let _ = writeln!(io::stdout(), "{message}");
}

/// Prints the reason for exiting to stderr. A stalled reader does not keep the process from exiting.
pub fn print_final(message: String) {
    // The flags could contain quotes, which would break a JSON report.
    let message = if message.starts_with('{') { message } else { retarget(&message).into_owned() };
    let (done_sender, done_receiver) = sync_channel(1);
    std::thread::spawn(move || {
        let _ = writeln!(io::stderr(), "{message}");
        let _ = done_sender.send(());
    });
    let _ = done_receiver.recv_timeout(FINAL_MESSAGE_WAIT);
}

/// Returns whether a command failed only because its output was closed, as with `| head`.
pub fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let broken = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    error.downcast_ref::<io::Error>().is_some_and(broken)
}

/// Fails a command whose listing lacks the items of unavailable shards, after it has printed the others.
pub(crate) fn ensure_complete(unavailable_shards: usize) -> anyhow::Result<()> {
    anyhow::ensure!(
        unavailable_shards == 0,
        "the list is incomplete: {unavailable_shards} shard(s) are unavailable; see `shardloom status`"
    );
    Ok(())
}
