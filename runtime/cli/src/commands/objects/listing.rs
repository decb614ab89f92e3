//! Paginated lists, shared by `shardloom timers` and `shardloom messages`.

use std::num::NonZeroUsize;

use anyhow::ensure;

use crate::client::ClientError;
use crate::shell::next_page_hint;

/// The largest page that a node returns.
pub(super) const PAGE_ITEMS_MAX: usize = 1_000;

/// A timer or a message.
pub(super) trait ListItem: Sized {
    const PLURAL: &str;

    fn paused_note(workload: &str) -> String;

    /// Returns the arguments of `--after` that continue after this item.
    fn cursor(&self) -> [String; 2];

    fn table(items: &[Self]) -> String;
}

/// Consecutive timers or messages.
pub(super) struct Page<T> {
    pub(super) items: Vec<T>,
    pub(super) more: bool,
    pub(super) unknown_shards: usize,
    pub(super) is_paused: bool,
}

impl<T: ListItem> Page<T> {
    pub(super) fn to_text(&self, workload: &str) -> String {
        let is_complete = self.unknown_shards == 0;
        let mut text = match &self.items[..] {
            [] if is_complete => format!("no {}\n", T::PLURAL),
            [] => String::new(),
            items => T::table(items),
        };
        if self.is_paused {
            text += &format!("{}\n", T::paused_note(workload));
        }
        if let Some(last) = self.items.last().filter(|_| self.more && is_complete) {
            text += &next_page_hint("--after", &last.cursor());
        }
        text
    }
}

/// Joins pages until they have `limit` items, or all. `fetch` receives the last item so far, and the page
/// size.
pub(super) fn collect<T>(
    limit: Option<NonZeroUsize>,
    fetch: impl Fn(Option<&T>, usize) -> Result<Page<T>, ClientError>,
) -> Result<Page<T>, ClientError> {
    let limit = limit.map_or(usize::MAX, NonZeroUsize::get);
    let (mut items, mut unknown_shards) = (Vec::new(), 0);
    loop {
        let page = fetch(items.last(), PAGE_ITEMS_MAX.min(limit - items.len()))?;
        let more = page.more && !page.items.is_empty();
        items.extend(page.items);
        unknown_shards = page.unknown_shards.max(unknown_shards);
        if !more || items.len() >= limit {
            return Ok(Page { items, more, unknown_shards, is_paused: page.is_paused });
        }
    }
}

impl<T> Page<T> {
    /// Returns the items for a bulk change. Fails if any shard is unavailable.
    pub(super) fn into_complete(self) -> anyhow::Result<Vec<T>> {
        let Page { items, unknown_shards, .. } = self;
        ensure!(
            unknown_shards == 0,
            "{unknown_shards} shard(s) are unavailable, so nothing was changed; try again"
        );
        Ok(items)
    }
}
