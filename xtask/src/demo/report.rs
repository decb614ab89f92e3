//! The tables of words, shards and nodes that the demo prints.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use shardloom_api::status::Status;

use super::stream::WordCount;

/// The number of most frequent words to show.
const TOP_WORDS: usize = 10;

/// Formats the most frequent words, with their shards and nodes.
pub(crate) fn top_words(word_counts: &BTreeMap<String, WordCount>, status: &Status) -> Result<String> {
    let mut words: Vec<(&String, &WordCount)> = word_counts.iter().collect();
    words.sort_by_key(|(word, word_counts)| (std::cmp::Reverse(word_counts.total), *word));
    let mut text = format!("{:<16} {:>7} {:>6}  node\n", "word", "count", "shard");
    for (word, WordCount { total, stamp }) in words.into_iter().take(TOP_WORDS) {
        let node = status.nodes.iter().find(|node| node.id == stamp.node);
        let node =
            node.with_context(|| format!("got a reply from {}, which is not a cluster member", stamp.node))?;
        text.push_str(&format!("{word:<16} {total:>7} {:>6}  {} ({})\n", stamp.shard, node.id, node.http));
    }
    Ok(text)
}

/// Formats the distribution of shards and calls over the nodes.
pub(crate) fn distribution(calls: &BTreeMap<String, u64>, status: &Status) -> String {
    let mut text = format!("\n{:<16} {:>7} {:>8}\n", "node", "shards", "calls");
    for node in &status.nodes {
        let call_count = calls.get(&node.id).copied().unwrap_or_default();
        text.push_str(&format!("{:<16} {:>7} {call_count:>8}\n", node.id, node.shards_owned));
    }
    text
}
