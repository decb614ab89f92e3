//! Periodically redraws a command's output, as in `shardloom status --watch`.

use std::thread;
use std::time::Duration;

use serde_json::Value;
use shardloom_api::calendar::{format_utc, now_unix_ms};
use shardloom_api::text::escape_multiline;

use crate::output::{Output, print_stderr};
use crate::terminal::{self, LineStyle, TerminalSize, colorize};

/// Moves the cursor to the top of the terminal without clearing it.
const CURSOR_HOME: &str = "\x1b[H";
/// Clears the rest of the line.
const CLEAR_LINE_END: &str = "\x1b[K";
/// Clears everything below the cursor.
const CLEAR_BELOW: &str = "\x1b[J";

/// The result of one poll.
pub(crate) enum PollResult {
    /// The JSON output and the human-readable output.
    Success(Value, String),
    /// Like `Success`, and ends the loop.
    Final(Value, String),
    /// The reason for the failure.
    Failed(String),
}

/// Calls `poll` at each interval and prints the result, until it is final or the command is interrupted.
/// JSON output has one value per line. A failed poll does not end the loop.
pub(crate) fn refresh_loop(
    output: &Output,
    interval: Duration,
    poll: impl Fn() -> PollResult,
    line_style: impl Fn(&str) -> LineStyle,
) -> anyhow::Result<()> {
    loop {
        match poll() {
            PollResult::Final(value, _) if output.is_json() => {
                return output.print_bytes(format!("{value}\n").as_bytes());
            }
            PollResult::Final(value, text) => {
                if terminal::size().is_some() {
                    output.print_bytes(format!("{CURSOR_HOME}{CLEAR_BELOW}").as_bytes())?;
                }
                return output.print_colored(&value, || text, line_style);
            }
            PollResult::Success(value, _) if output.is_json() => {
                output.print_bytes(format!("{value}\n").as_bytes())?
            }
            PollResult::Failed(reason) if output.is_json() => print_stderr(format!("shardloom: {reason}")),
            PollResult::Success(_, text) | PollResult::Failed(text) => {
                let header = format!(
                    "{}, refreshing every {} s (Ctrl-C to stop)\n",
                    format_utc(now_unix_ms()),
                    interval.as_secs()
                );
                let text = format!("{header}{}\n", escape_multiline(&text));
                let frame = terminal::size()
                    .map_or_else(|| text.clone(), |screen| render_frame(text.trim_end(), screen));
                let line_style = |line: &str| line_style(line.trim_end_matches(CLEAR_LINE_END));
                output.print_bytes(colorize(&frame, line_style).as_bytes())?;
            }
        }
        thread::sleep(interval);
    }
}

/// Renders as much of `text` as fits on the screen, overwriting the previous contents.
fn render_frame(text: &str, TerminalSize { columns, rows }: TerminalSize) -> String {
    let height = |line: &str| line.chars().count().div_ceil(columns).max(1);
    let total_rows: usize = text.lines().map(height).sum();
    // The last row is reserved for the cursor.
    let available_rows = rows.map_or(total_rows, |rows| rows.saturating_sub(1));
    // One row shows the number of omitted lines.
    let available_rows =
        if total_rows > available_rows { available_rows.saturating_sub(1) } else { available_rows };
    let (mut frame, mut used_rows, mut omitted_lines) = (CURSOR_HOME.to_owned(), 0, 0);
    for line in text.lines() {
        used_rows += height(line);
        if used_rows > available_rows {
            omitted_lines += 1;
        } else {
            frame.push_str(&format!("{line}{CLEAR_LINE_END}\n"));
        }
    }
    if omitted_lines > 0 {
        frame.push_str(&format!("({omitted_lines} more lines){CLEAR_LINE_END}\n"));
    }
    frame + CLEAR_BELOW
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_lines_that_do_not_fit() {
        let render_plain = |rows| {
            let frame = render_frame("a\nb\nlong\nd\n", TerminalSize { columns: 3, rows });
            [CURSOR_HOME, CLEAR_LINE_END, CLEAR_BELOW].iter().fold(frame, |text, code| text.replace(code, ""))
        };
        assert_eq!([render_plain(None), render_plain(Some(6))], ["a\nb\nlong\nd\n", "a\nb\nlong\nd\n"]);
        assert_eq!(
            [render_plain(Some(5)), render_plain(Some(2))],
            ["a\nb\n(2 more lines)\n", "(4 more lines)\n"]
        );
    }
}
