//! A view of a workload's state that hides values that have [expired](crate::expiry::ExpiryWatermark) but are
//! not removed yet.

use std::sync::Arc;

use bytes::Bytes;

use crate::expiry::{decode_expiry, ttl_row};
use crate::parts::is_value;
use crate::rows::next_key;
use crate::scan::ScanMode;
use crate::state::{StateError, StateView};

/// Minimum rows and bytes per scan, because most of the rows may have expired.
const PAGE_MIN: (usize, usize) = (64, 64 << 10);

/// The state as a call sees it while a sweep is in progress.
pub struct UnexpiredView {
    inner: Arc<dyn StateView>,
    expired_until: u64,
}

impl UnexpiredView {
    /// Creates a view that hides values that expire at or before `cutoff`.
    pub fn new(inner: Arc<dyn StateView>, cutoff: u64) -> UnexpiredView {
        UnexpiredView { inner, expired_until: cutoff }
    }

    fn is_expired(&self, key: &[u8]) -> Result<bool, StateError> {
        let expires = if is_value(key) { self.inner.get(&ttl_row(key))? } else { None };
        Ok(expires.as_deref().and_then(decode_expiry).is_some_and(|time| time <= self.expired_until))
    }

    fn scan_by(
        &self,
        mode: ScanMode,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let (mut live_rows, mut sum) = (Vec::new(), 0);
        let (mut start, mut end) = (Bytes::copy_from_slice(start), end.map(Bytes::copy_from_slice));
        while live_rows.len() < rows {
            let page =
                mode.read(&*self.inner, &start, end.as_deref(), rows.max(PAGE_MIN.0), bytes.max(PAGE_MIN.1))?;
            let Some((last, _)) = page.last() else { break };
            match mode {
                ScanMode::Forward | ScanMode::Keys => start = next_key(last),
                ScanMode::Reverse => end = Some(last.clone()),
            }
            for (key, value) in page {
                // The order matters: a concurrent call may have removed both the value and its TTL row since
                // the scan.
                if self.is_expired(&key)?
                    || self.inner.scan_keys(&key, Some(&next_key(&key)), 1, 0)?.is_empty()
                {
                    continue;
                }
                sum += key.len() + value.len();
                live_rows.push((key, value));
                if live_rows.len() == rows || sum >= bytes {
                    return Ok(live_rows);
                }
            }
        }
        Ok(live_rows)
    }
}

impl StateView for UnexpiredView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        if self.is_expired(key)? { Ok(None) } else { self.inner.get(key) }
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(ScanMode::Forward, start, end, rows, bytes)
    }

    fn scan_reverse(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(ScanMode::Reverse, start, end, rows, bytes)
    }

    fn scan_keys(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(ScanMode::Keys, start, end, rows, bytes)
    }

    fn object_bytes(&self, key: &str) -> Result<u64, StateError> {
        self.inner.object_bytes(key)
    }

    fn bytes(&self) -> u64 {
        self.inner.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryState;
    use crate::state::Write;

    #[test]
    fn scan_hides_expired_values() {
        let (mut full_state, mut unexpired_state) = (MemoryState::default(), MemoryState::default());
        for number in 0..500_u64 {
            let key = Bytes::from(format!("\0{number:03}"));
            let value = Write { key: key.clone(), value: Some("value".into()) };
            let time: u64 = if number % 100 == 99 { 11 } else { 10 };
            let expires = Write { key: ttl_row(&key), value: Some(time.to_be_bytes().to_vec().into()) };
            unexpired_state.apply((time > 10).then(|| value.clone()));
            full_state.apply([value, expires]);
        }
        let unexpired_view = UnexpiredView::new(Arc::new(full_state), 10);
        for (rows, bytes) in [(0, 9), (1, 0), (2, 1000), (100, 10), (100, 1000)] {
            for mode in [ScanMode::Forward, ScanMode::Reverse] {
                let scan = |view: &dyn StateView| mode.read(view, b"\0", Some(b"\x01"), rows, bytes);
                assert_eq!(
                    scan(&unexpired_view),
                    scan(&unexpired_state),
                    "{mode:?}, {rows} rows, {bytes} bytes"
                );
            }
        }
        assert_eq!(
            [unexpired_view.get(b"\x00098"), unexpired_view.get(b"\x00099")],
            [Ok(None), Ok(Some("value".into()))]
        );
    }
}
