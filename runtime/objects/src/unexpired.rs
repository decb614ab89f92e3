//! A workload's state without the values that are [gone](crate::expiry::Gone) and not removed yet.

use std::sync::Arc;

use bytes::Bytes;

use crate::expiry::{of_value, time_of};
use crate::parts::is_value;
use crate::rows::after;
use crate::state::{Scan, StateError, StateView};

/// Rows, and their bytes, that are read at once at least: most of them may be gone.
const PAGE_MIN: (usize, usize) = (64, 64 << 10);

/// The state as a call sees it while a sweep is under way.
pub struct Unexpired {
    all: Arc<dyn StateView>,
    until: u64,
}

impl Unexpired {
    /// Leaves out the values that expire up to this time.
    pub fn new(all: Arc<dyn StateView>, until: u64) -> Unexpired {
        Unexpired { all, until }
    }

    fn is_gone(&self, key: &[u8]) -> Result<bool, StateError> {
        let expires = if is_value(key) { self.all.get(&of_value(key))? } else { None };
        Ok(expires.as_deref().and_then(time_of).is_some_and(|time| time <= self.until))
    }

    fn scan_by(
        &self,
        scan: Scan,
        (start, end): (&[u8], Option<&[u8]>),
        (rows, bytes): (usize, usize),
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let (mut found, mut sum, mut from) = (Vec::new(), 0, Bytes::copy_from_slice(start));
        while found.len() < rows {
            let page = scan(&*self.all, &from, end, rows.max(PAGE_MIN.0), bytes.max(PAGE_MIN.1))?;
            let Some((last, _)) = page.last() else { break };
            from = after(last);
            for (key, value) in page {
                // In this order: a call beside this one may have removed it since, and its time with it.
                if self.is_gone(&key)? || self.all.scan_keys(&key, Some(&after(&key)), 1, 0)?.is_empty() {
                    continue;
                }
                sum += key.len() + value.len();
                found.push((key, value));
                if found.len() == rows || sum >= bytes {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }
}

impl StateView for Unexpired {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        if self.is_gone(key)? { Ok(None) } else { self.all.get(key) }
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(<dyn StateView>::scan, (start, end), (rows, bytes))
    }

    fn scan_keys(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        self.scan_by(<dyn StateView>::scan_keys, (start, end), (rows, bytes))
    }

    fn bytes(&self) -> u64 {
        self.all.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Rows;
    use crate::state::Write;

    #[test]
    fn a_scan_finds_what_a_state_without_the_expired_values_has() {
        let (mut all, mut left) = (Rows::default(), Rows::default());
        for number in 0..500_u64 {
            let key = Bytes::from(format!("\0{number:03}"));
            let value = Write { key: key.clone(), value: Some("value".into()) };
            let time: u64 = if number % 100 == 99 { 11 } else { 10 };
            let expires = Write { key: of_value(&key), value: Some(time.to_be_bytes().to_vec().into()) };
            left.apply((time > 10).then(|| value.clone()));
            all.apply([value, expires]);
        }
        let seen = Unexpired::new(Arc::new(all), 10);
        for (rows, bytes) in [(0, 9), (1, 0), (2, 1000), (100, 10), (100, 1000)] {
            let scan = |view: &dyn StateView| view.scan(b"\0", Some(b"\x01"), rows, bytes);
            assert_eq!(scan(&seen), scan(&left), "{rows} rows, {bytes} bytes");
        }
        assert_eq!([seen.get(b"\x00098"), seen.get(b"\x00099")], [Ok(None), Ok(Some("value".into()))]);
    }
}
