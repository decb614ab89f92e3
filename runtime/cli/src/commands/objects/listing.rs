//! Paginated lists, shared by `shardloom timers` and `shardloom messages`.

use anyhow::ensure;

use crate::client::ClientError;
use crate::shell::next_page_hint;

/// A timer or a message.
pub(super) trait ListItem: Sized {
    const PLURAL: &str;

    fn paused_note(workload: &str) -> String;

    /// Returns the arguments of `--after` that continue after this item.
    fn cursor(&self) -> [String; 2];

    fn table(items: &[Self]) -> String;
}

/// One page of timers or messages.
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

/// Collects all pages. `fetch_after` receives the last item so far. Fails if any shard is unavailable.
pub(super) fn list_all<T>(
    fetch_after: impl Fn(Option<&T>) -> Result<Page<T>, ClientError>,
) -> anyhow::Result<Vec<T>> {
    let mut all_items = Vec::new();
    loop {
        let Page { items, more, unknown_shards, .. } = fetch_after(all_items.last())?;
        ensure!(
            unknown_shards == 0,
            "{unknown_shards} shard(s) are unavailable, so nothing was changed; try again"
        );
        let is_last = !more || items.is_empty();
        all_items.extend(items);
        if is_last {
            return Ok(all_items);
        }
    }
}
