//! Formats a [`Distribution`] as text.

use super::distribution::{Distribution, Sample};
use crate::table::{Align, Table};

/// Up to this many shards, the histogram has one row per shard. Above it, shards are grouped by size.
const SHARD_ROWS_MAX: usize = 64;
/// The number of size groups, not counting that of the empty shards.
const SIZE_GROUPS_MAX: usize = 12;
/// The length of the longest bar, in characters.
const BAR_WIDTH: usize = 40;
/// The number of empty shards to name.
const EMPTY_LISTED_MAX: usize = 10;
/// The number of characters to show of a key.
const KEY_CHARS_MAX: usize = 60;

pub(super) fn format(distribution: &Distribution) -> String {
    let Distribution { keys, shard_count, keys_per_shard, mean, failures, .. } = distribution;
    let min = keys_per_shard.iter().min().unwrap_or(&0);
    let max = keys_per_shard.iter().max().unwrap_or(&0);
    let placed: usize = keys_per_shard.iter().sum();
    let count = if placed == *keys { keys.to_string() } else { format!("{placed} of {keys}") };
    let mut text =
        format!("{count} key(s) on {shard_count} shard(s): min {min}, mean {mean:.1}, max {max} per shard\n");
    if *max > 0 {
        text += &format!("\n{}\nFullest shards:\n{}", histogram(keys_per_shard), fullest(distribution));
    }
    let mut lines = vec![empty_shards(&distribution.empty_shards)];
    if failures.count > 0 {
        lines.push(format!("The function failed on {} key(s):", failures.count));
        let first_line = |error: &str| error.lines().next().unwrap_or_default().to_owned();
        lines.extend(
            failures
                .examples
                .iter()
                .map(|failure| format!("  {}: {}", quote(&failure.key), first_line(&failure.error))),
        );
        lines.extend(omitted(failures));
        if failures.examples.iter().any(|failure| failure.error.contains("trapped")) {
            lines.push(
                "A trap is an exception, a panic or an invalid result. To see its message, pass the key \
                        to the function in its unit test."
                    .to_owned(),
            );
        }
    }
    if distribution.skipped > 0 {
        lines.push(format!("The remaining {} key(s) were not tried.", distribution.skipped));
    }
    if let Some(moved) = &distribution.moved {
        let end = if moved.count == 0 { '.' } else { ':' };
        lines.push(format!("{} of {keys} object(s) would move{end}", moved.count));
        lines.extend(
            moved
                .examples
                .iter()
                .map(|key| format!("  {}: shard {} to {}", quote(&key.key), key.from, key.to)),
        );
        lines.extend(omitted(moved));
    }
    lines.extend(distribution.notes.iter().map(|note| format!("note: {note}")));
    lines.extend(distribution.warnings.iter().map(|warning| format!("warning: {warning}")));
    format!("{text}\n{}", lines.join("\n"))
}

/// Returns a line that counts the items without an example, if there are any.
fn omitted<T>(sample: &Sample<T>) -> Option<String> {
    let count = sample.count - sample.examples.len();
    (count > 0).then(|| format!("  and {count} more"))
}

fn histogram(keys_per_shard: &[usize]) -> Table {
    let (label, count, rows) = if keys_per_shard.len() <= SHARD_ROWS_MAX {
        let rows = keys_per_shard.iter().enumerate().map(|(shard, keys)| (shard.to_string(), *keys));
        ("SHARD", "KEYS", rows.collect())
    } else {
        ("KEYS PER SHARD", "SHARDS", size_groups(keys_per_shard))
    };
    let max = rows.iter().map(|(_, count)| *count).max().unwrap_or(0).max(1);
    let mut table = Table::new(&[(label, Align::Right), (count, Align::Right), ("", Align::Left)]);
    for (label, count) in rows {
        // The table would show an empty cell as a dash.
        let bar = if count == 0 { " ".to_owned() } else { "#".repeat((count * BAR_WIDTH).div_ceil(max)) };
        table.row([label, count.to_string(), bar]);
    }
    table
}

/// Returns ranges of key counts, each with its number of shards. Empty shards have their own row.
fn size_groups(keys_per_shard: &[usize]) -> Vec<(String, usize)> {
    let used = || keys_per_shard.iter().copied().filter(|keys| *keys > 0);
    let (min, max) = (used().min().unwrap_or(1), used().max().unwrap_or(1));
    let width = (max - min + 1).div_ceil(SIZE_GROUPS_MAX);
    let empty = Some(keys_per_shard.len() - used().count()).filter(|count| *count > 0);
    let groups = (min..=max).step_by(width).map(|first| {
        let last = (first + width - 1).min(max);
        let label = if first == last { first.to_string() } else { format!("{first}-{last}") };
        (label, used().filter(|keys| (first..=last).contains(keys)).count())
    });
    empty.map(|count| ("0".to_owned(), count)).into_iter().chain(groups).collect()
}

fn fullest(distribution: &Distribution) -> Table {
    let mut table = Table::new(&[
        ("SHARD", Align::Right),
        ("KEYS", Align::Right),
        ("SHARE", Align::Right),
        ("EXAMPLES", Align::Left),
    ]);
    for shard in &distribution.fullest {
        let share = format!("{:.1}%", 100.0 * shard.keys as f64 / distribution.keys as f64);
        let examples: Vec<String> = shard.examples.iter().map(|key| quote(key)).collect();
        table.row([shard.shard.to_string(), shard.keys.to_string(), share, examples.join(", ")]);
    }
    table
}

fn empty_shards(shards: &[u32]) -> String {
    if shards.is_empty() {
        return "No shard is empty.".to_owned();
    }
    let listed: Vec<String> = shards.iter().take(EMPTY_LISTED_MAX).map(u32::to_string).collect();
    let suffix = if shards.len() > EMPTY_LISTED_MAX { ", ..." } else { "" };
    format!("{} shard(s) are empty: {}{suffix}", shards.len(), listed.join(", "))
}

/// Quotes a key, escapes its control characters, and shortens it.
fn quote(key: &str) -> String {
    match key.char_indices().nth(KEY_CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &key[..end]),
        None => format!("{key:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_groups_cover_every_shard_once() {
        for step in [0, 1, 7, 1_000] {
            let keys_per_shard: Vec<usize> = (0..100).map(|shard| shard * step % 4_321).collect();
            let groups = size_groups(&keys_per_shard);
            assert_eq!(groups.iter().map(|(_, shards)| shards).sum::<usize>(), 100, "{groups:?}");
            assert!(groups.len() <= SIZE_GROUPS_MAX + 1, "{groups:?}");
        }
    }
}
