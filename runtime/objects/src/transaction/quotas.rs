//! Checks a call's changes against `state_bytes` and `object_bytes`. Freeing space needs no space, so
//! removals always pass, and so do the pages of migrations and of statements that only delete.

use bytes::Bytes;

use super::{ChangeKind, Transaction};
use crate::limits::Rejection;
use crate::object_size;
use crate::parts::{PART_BYTES, is_value};
use crate::rows::ERASED;
use crate::state::{StateError, StateView};

#[derive(Debug, Default)]
pub(super) struct QuotaUsage {
    /// The part of `state_bytes` that the call has reserved.
    reserved_bytes: u64,
    /// The growth that exempt changes have caused. It must not make the call's other changes fail.
    state_allowance: u64,
    /// The same for the object's size.
    object_allowance: i64,
    /// Tracked only if the object has a quota.
    object_growth: i64,
}

impl Transaction {
    /// Charges a change to both quotas, or to neither.
    pub(super) fn charge_quotas(
        &mut self,
        key: &Bytes,
        value: Option<&[u8]>,
        kind: ChangeKind,
        set_bytes: u64,
    ) -> Result<Result<(), Rejection>, StateError> {
        if kind == ChangeKind::Page || key.starts_with(&ERASED) {
            return Ok(Ok(()));
        }
        let is_exempt = kind == ChangeKind::Head { is_quota_exempt: true };
        let mut growth = self.quota.object_growth;
        if let Some(limit) = self.limits.object_bytes.filter(|_| is_value(key)) {
            let old_value = match self.changes.get(key) {
                Some(change) => change.value.clone(),
                None => self.view.get(key)?,
            };
            growth +=
                object_size::row_bytes(key, value)? - object_size::row_bytes(key, old_value.as_deref())?;
            if is_exempt {
                self.quota.object_allowance = self.quota.object_allowance.max(growth);
            }
            if growth > self.quota.object_allowance
                && self.view.own_bytes()?.saturating_add_signed(growth) > limit
            {
                return Ok(Err(Rejection::ObjectQuota(limit)));
            }
        }
        if value.is_some() && !self.fits(key, set_bytes, is_exempt)? {
            return Ok(Err(Rejection::Quota(self.limits.state_bytes)));
        }
        self.quota.object_growth = growth;
        Ok(Ok(()))
    }

    /// Whether the state is within its quota after a write of this many bytes, including `key`.
    ///
    /// Near the quota, the size of each replaced row is looked up once. A state that is over its quota,
    /// because the quota was lowered, accepts writes that do not make it larger.
    fn fits(&mut self, key: &Bytes, set_bytes: u64, is_exempt: bool) -> Result<bool, StateError> {
        // Reserving `set_bytes` overstates the growth of an overwrite. For a large write, do so only if that
        // leaves room for any concurrent call.
        let is_harmless = set_bytes <= PART_BYTES as u64
            || set_bytes.saturating_add(self.limits.batch_bytes)
                <= self.available_quota(self.quota.reserved_bytes);
        if is_harmless && self.try_reserve(set_bytes) {
            return Ok(true);
        }
        let mut replaced_bytes = match self.changes.get(key) {
            Some(_) => 0,
            None => row_bytes(&*self.view, key)?,
        };
        for (key, change) in &mut self.changes {
            replaced_bytes += match change.replaced_bytes {
                Some(bytes) => bytes,
                None => *change.replaced_bytes.insert(row_bytes(&*self.view, key)?),
            };
        }
        let growth = set_bytes.saturating_sub(replaced_bytes);
        if is_exempt {
            self.quota.state_allowance = self.quota.state_allowance.max(growth);
        }
        Ok(self.try_reserve(growth))
    }

    /// Reserves `growth` bytes of the quota. If they do not fit, the previous reservation stays.
    fn try_reserve(&mut self, growth: u64) -> bool {
        let has_quota = growth <= self.available_quota(growth).max(self.quota.state_allowance);
        if has_quota {
            self.quota.reserved_bytes = growth;
        } else {
            self.view.reserve(self.quota.reserved_bytes);
        }
        has_quota
    }

    /// Sets this call's reservation, and returns the quota that the state and other calls leave to it.
    fn available_quota(&self, reservation: u64) -> u64 {
        // The order matters: a concurrent call releases its reservation only after its bytes are written.
        let reserved_by_others = self.view.reserve(reservation);
        self.limits.state_bytes.saturating_sub(self.view.bytes()).saturating_sub(reserved_by_others)
    }
}

/// Returns the stored size of a key and its value.
fn row_bytes(view: &dyn StateView, key: &Bytes) -> Result<u64, StateError> {
    Ok(view.get(key)?.map_or(0, |value| (key.len() + value.len()) as u64))
}
