//! Tracks the expiry of this node's HTTPS certificate, so that `status` can warn in time.

use std::sync::atomic::{AtomicU64, Ordering};

use shardloom::view::View;
use shardloom_api::calendar::{format_span, format_utc, now_unix_ms};

/// How long before expiry to warn. This covers a weekend and a holiday for operators who renew manually.
const WARN_BEFORE_MS: u64 = 14 * 86_400_000;

/// The certificate's expiry in Unix milliseconds, or 0 if there is no certificate or its expiry is unknown.
#[derive(Debug, Default)]
pub struct CertificateExpiry(AtomicU64);

impl CertificateExpiry {
    /// Records the expiry of the certificate that is now in use.
    pub fn set(&self, unix_ms: Option<u64>) {
        self.0.store(unix_ms.unwrap_or_default(), Ordering::Relaxed);
    }

    pub fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns a warning if the certificate has expired or will expire soon.
    pub fn warning(&self, view: &View) -> Option<String> {
        let name = view.members.get(&view.this_node).map_or("", |member| &member.name);
        let message = expiry_message(self.unix_ms(), now_unix_ms())?;
        Some(format!("the HTTPS certificate of node {} ({name}) {message}", view.this_node))
    }
}

fn expiry_message(end: u64, now: u64) -> Option<String> {
    let should_warn = (1..now.saturating_add(WARN_BEFORE_MS)).contains(&end);
    let status = match end.checked_sub(now) {
        Some(remaining_ms) => format!("expires in {}", format_span(remaining_ms / 1_000)),
        None => "has expired, and clients reject it".to_owned(),
    };
    should_warn.then(|| {
        format!("{status} ({}): replace its files, which are reloaded without a restart", format_utc(end))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_from_two_weeks_before_expiry() {
        const DAY: u64 = 86_400_000;
        let now = 1_000 * DAY;
        assert_eq!([0, now + 15 * DAY].map(|end| expiry_message(end, now)), [None, None]);
        assert!(expiry_message(now + 5 * DAY, now).unwrap().starts_with("expires in 5 days (1972-"));
        assert!(expiry_message(now - DAY, now).unwrap().starts_with("has expired"));
    }
}
