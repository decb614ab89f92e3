//! Reads an earlier state as an [extract](crate::extract), while calls continue. The live rows are read
//! first: if one of them has changed by then, its image exists.

use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_protocol::history::{PastPage, PastState};

use super::{HistoryError, Image, PAGE, check_state, decode, point_rows};
use crate::expiry::{decode_expiry, ttl_row};
use crate::key_layout::TIMERS;
use crate::rows::next_key;
use crate::state::{StateError, StateView};
use crate::{object, sql_pages, timers};

/// The rows of a page so far.
#[derive(Default)]
struct PageRows {
    images: BTreeMap<Bytes, Image>,
    bytes: usize,
    /// The first row that the page does not cover.
    end: Option<Bytes>,
}

impl PageRows {
    fn covers(&self, row: &Bytes) -> bool {
        self.end.as_ref().is_none_or(|end| row < end)
    }

    /// Sets a row, and then shortens the page to its limits.
    fn insert(&mut self, row: Bytes, image: Image) {
        let size = |row: &Bytes, image: &Image| row.len() + image.value.as_ref().map_or(0, Bytes::len);
        self.bytes += size(&row, &image);
        self.bytes -= self.images.insert(row.clone(), image).map_or(0, |replaced| size(&row, &replaced));
        while (self.images.len() > PAGE.0 || self.bytes > PAGE.1 && self.images.len() > 1)
            && let Some((last, image)) = self.images.pop_last()
        {
            self.bytes -= size(&last, &image);
            self.end = Some(last);
        }
    }

    /// Overlays the stored rows from `start` to `end`, whose keys have a prefix of `prefix_bytes`.
    fn overlay(
        &mut self,
        view: &dyn StateView,
        mut start: Bytes,
        end: &[u8],
        prefix_bytes: usize,
        load: impl Fn(&Bytes, Bytes) -> Result<Image, StateError>,
    ) -> Result<(), StateError> {
        while start < end {
            let rows = view.scan(&start, Some(end), PAGE.0, PAGE.1)?;
            let Some((last, _)) = rows.last() else { break };
            start = next_key(last);
            for (stored_row, value) in rows {
                let row = stored_row.slice(prefix_bytes..);
                if !self.covers(&row) {
                    return Ok(());
                }
                self.insert(row, load(&stored_row, value)?);
            }
        }
        Ok(())
    }
}

/// Reads the page that starts at the row `start`. Values that have expired by `now` are omitted.
pub fn read_page(
    view: &dyn StateView,
    key: &str,
    state: PastState,
    start: &Bytes,
    now: u64,
) -> Result<PastPage, HistoryError> {
    let mut page = PageRows::default();
    read_live(view, key, start, &mut page)?;
    let head = check_state(view, key, state)?;
    let result = (state.point..head.points.end).rev().try_for_each(|number| {
        let area = point_rows(key, number);
        let end = page.end.as_ref().map_or_else(|| area.rows_end(), |end| area.row(end));
        page.overlay(view, area.row(start), &end, area.row(&[]).len(), |_, stored| {
            decode(&area.load(view, &stored)?.0)
        })
    });
    check_state(view, key, state)?;
    result?;
    let mut rows = Vec::new();
    for (row, Image { value, expires_at }) in page.images {
        if let Some(value) = value.filter(|_| expires_at.is_none_or(|time| time > now)) {
            rows.extend(expires_at.map(|time| (ttl_row(&row), Bytes::copy_from_slice(&time.to_be_bytes()))));
            rows.push((row, value));
        }
    }
    Ok(PastPage { state, unix_ms: None, rows, next: page.end })
}

fn read_live(view: &dyn StateView, key: &str, start: &Bytes, page: &mut PageRows) -> Result<(), StateError> {
    let values = object::range(key);
    let database = sql_pages::object_range(key);
    let load = |row: &Bytes, value| {
        if database.contains(row) || row[0] == TIMERS {
            return Ok(Image { value: Some(value), expires_at: None });
        }
        // The value is read again, because a sweep may have removed it and its TTL since the scan.
        let expires_at = view.get(&ttl_row(row))?.as_deref().and_then(decode_expiry);
        Ok(Image { value: view.get(row)?, expires_at })
    };
    page.overlay(view, [&values.start[..], start].concat().into(), &values.end, values.start.len(), load)?;
    let timers = timers::guest_range(key);
    page.overlay(view, timers.start.max(start.clone()), &timers.end, 0, load)
}
