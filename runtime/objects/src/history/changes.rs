//! Lists the rows that have changed since a point, without reading the others.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Head, HistoryBatch, Image, decode, point_rows};
use crate::rows::next_key;
use crate::state::{StateError, StateView};

/// A position among an object's images, which are ordered by point and then by row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageCursor {
    pub(crate) point: u64,
    row: Bytes,
}

/// An image whose chunks have not been read.
pub(crate) struct StoredImage {
    /// The key in an extract.
    pub(crate) row: Bytes,
    point: u64,
    stored: Bytes,
}

impl ImageCursor {
    pub(crate) fn new(point: u64) -> ImageCursor {
        ImageCursor { point, row: Bytes::new() }
    }

    /// Returns the next image. The cursor misses later images of a point that it has entered, unless that
    /// point is [closed](close_point).
    pub(crate) fn next(
        &mut self,
        view: &dyn StateView,
        key: &str,
        head: &Head,
    ) -> Result<Option<StoredImage>, StateError> {
        while self.point < head.points.end {
            let area = point_rows(key, self.point);
            let next = view.scan(&area.row(&self.row), Some(&area.rows_end()), 1, 0)?.pop();
            if let Some((row, stored)) = next.and_then(|(row, stored)| Some((area.parse_row(&row)?, stored)))
            {
                self.row = next_key(&row);
                return Ok(Some(StoredImage { row, point: self.point, stored }));
            }
            *self = ImageCursor::new(self.point + 1);
        }
        Ok(None)
    }
}

impl StoredImage {
    pub(crate) fn load(&self, view: &dyn StateView, key: &str) -> Result<Image, StateError> {
        decode(&point_rows(key, self.point).load(view, &self.stored)?.0)
    }
}

/// Returns the batch that makes the object's next write start a point.
pub fn close_point(view: &dyn StateView, key: &str) -> Result<HistoryBatch, StateError> {
    let stored = Head::read(view, key)?;
    let closed = stored.clone().map(|head| Head { open: None, ..head });
    Ok(HistoryBatch::new(key, stored.as_ref(), closed.as_ref(), Vec::new()))
}
