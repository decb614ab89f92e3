//! Progress on stderr: a bar on a terminal, and periodic messages otherwise.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::bars;
use crate::waiting::{UPLOAD_LABEL, report_hidden_bar};

/// Interval between spinner frames.
const TICK: Duration = Duration::from_millis(120);

/// Creates a bar for an upload.
pub fn upload(bytes: usize) -> ProgressBar {
    let style =
        ProgressStyle::with_template("uploading {bar:40} {bytes}/{total_bytes} {bytes_per_sec} {eta} left");
    start(bar(bytes as u64, style).with_message(UPLOAD_LABEL))
}

/// Creates a bar for a download.
pub(crate) fn download(bytes: u64) -> ProgressBar {
    let style =
        ProgressStyle::with_template("downloading {bar:40} {bytes}/{total_bytes} {bytes_per_sec} {eta} left");
    start(bar(bytes, style).with_message("bytes downloaded"))
}

/// Creates a bar that counts completed items. Its prefix, if set, is shown at the end.
pub fn count(label: &'static str, total: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {bar:40} {pos}/{len} {elapsed} {prefix}");
    start(bar(total, style).with_message(label))
}

/// Creates a spinner for a wait of unknown length.
pub fn spinner(label: impl Into<String>) -> ProgressBar {
    let spinner = start(ProgressBar::new_spinner().with_message(label.into()));
    spinner.enable_steady_tick(TICK);
    spinner
}

fn bar(total: u64, style: Result<ProgressStyle, indicatif::style::TemplateError>) -> ProgressBar {
    let bar = ProgressBar::new(total);
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

fn start(bar: ProgressBar) -> ProgressBar {
    bars::register(&bar);
    if bar.is_hidden() {
        report_hidden_bar(bar.downgrade());
    }
    bar
}
