//! Tracks the active progress bars, so that messages are printed above them and are not overwritten.

use indicatif::{ProgressBar, WeakProgressBar};
use parking_lot::Mutex;

use crate::output;

/// The registered bars. Finished bars are removed when the next one is registered.
static BARS: Mutex<Vec<WeakProgressBar>> = Mutex::new(Vec::new());

pub(crate) fn register(bar: &ProgressBar) {
    let mut bars = BARS.lock();
    bars.retain(|bar| upgrade_if_active(bar).is_some());
    bars.push(bar.downgrade());
}

/// Returns whether progress is being reported, as a bar or as text.
pub(crate) fn is_active() -> bool {
    newest().is_some()
}

/// Prints a message to standard error, above the active bar.
pub(crate) fn print_above(message: String) {
    match newest().filter(|bar| !bar.is_hidden()) {
        Some(bar) => bar.println(message),
        None => output::print_stderr(message),
    }
}

/// Returns the bar if it has not finished.
pub(crate) fn upgrade_if_active(bar: &WeakProgressBar) -> Option<ProgressBar> {
    bar.upgrade().filter(|bar| !bar.is_finished())
}

fn newest() -> Option<ProgressBar> {
    BARS.lock().iter().rev().find_map(upgrade_if_active)
}
