//! Sends many calls with bounded concurrency, round-robin over the nodes.
//!
//! Each writing call has an idempotency key. If its node fails, the call is retried through another node and
//! still runs exactly once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use shardloom_harness::http::call_path;
use shardloom_harness::http::{HttpClient, OwnerStamp, Reply};

use super::WORKLOAD;
use super::tokenizer::words;

/// The number of calls in flight, enough to keep two cores busy.
const IN_FLIGHT: usize = 12;
/// The number of calls that are queued ahead.
const QUEUE_LENGTH: usize = 64;
/// The time for which a call is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The delay before retrying on the next node.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The reply to one call.
#[derive(Clone, Debug)]
pub(crate) struct WordCount {
    /// The word's total after the call.
    pub(crate) total: u64,
    /// The node and shard that replied.
    pub(crate) stamp: OwnerStamp,
}

/// A queued call.
struct WordCall {
    sequence: usize,
    word: String,
}

/// Counts every word of a text with one call each, and returns the number of calls that each node ran.
/// `completed_calls` tracks the progress.
pub(crate) fn add_all(
    nodes: &[String],
    text: &str,
    is_interrupted: &AtomicBool,
    completed_calls: &AtomicUsize,
) -> Result<BTreeMap<String, u64>> {
    let mut calls = BTreeMap::new();
    let total = words(text).count();
    let started = Instant::now();
    call_all(nodes, "add", words(text), total, is_interrupted, |_, word_count| {
        completed_calls.fetch_add(1, Ordering::Relaxed);
        *calls.entry(word_count.stamp.node).or_default() += 1;
    })?;
    let seconds = started.elapsed().as_secs_f64();
    println!("{total} calls in {seconds:.1} s ({:.0} calls/s)", total as f64 / seconds);
    Ok(calls)
}

/// Reads the count of every expected word.
pub(crate) fn read_all(
    nodes: &[String],
    expected: &BTreeMap<String, u64>,
    is_interrupted: &AtomicBool,
) -> Result<BTreeMap<String, WordCount>> {
    let mut word_counts = BTreeMap::new();
    let words = expected.keys().cloned();
    call_all(nodes, "get", words, expected.len(), is_interrupted, |word, word_count| {
        word_counts.insert(word, word_count);
    })?;
    Ok(word_counts)
}

/// Makes one call per word, round-robin over the nodes and with bounded concurrency.
fn call_all(
    nodes: &[String],
    method: &str,
    words: impl Iterator<Item = String> + Send,
    total: usize,
    is_interrupted: &AtomicBool,
    mut on_reply: impl FnMut(String, WordCount),
) -> Result<()> {
    let style = ProgressStyle::with_template("{msg} {bar:40} {pos}/{len} {per_sec} {eta} left")?;
    let bar = ProgressBar::new(total as u64).with_style(style).with_message(method.to_owned());
    let (calls, queue) = sync_channel::<WordCall>(QUEUE_LENGTH);
    let (result_sender, result_receiver) = sync_channel(QUEUE_LENGTH);
    let queue = Mutex::new(queue);
    let http = HttpClient::with_connections(IN_FLIGHT);
    // Set on the first failure, after which queued calls are dropped.
    let has_failed = AtomicBool::new(false);

    thread::scope(|scope| {
        for _ in 0..IN_FLIGHT {
            let result_sender = result_sender.clone();
            let (http, queue, has_failed) = (&http, &queue, &has_failed);
            scope.spawn(move || work(http, nodes, method, queue, &result_sender, has_failed));
        }
        drop(result_sender);
        let stop = || is_interrupted.load(Ordering::Relaxed) || has_failed.load(Ordering::Relaxed);
        let feeder = scope.spawn(move || {
            for (sequence, word) in words.enumerate() {
                if stop() || calls.send(WordCall { sequence, word }).is_err() {
                    break;
                }
            }
        });
        let mut count = 0;
        let mut failure = None;
        for answer in result_receiver {
            match answer {
                Ok((word, word_count)) => {
                    count += 1;
                    bar.inc(1);
                    on_reply(word, word_count);
                }
                Err(error) => {
                    has_failed.store(true, Ordering::Relaxed);
                    failure = Some(failure.unwrap_or(error));
                }
            }
        }
        bar.finish_and_clear();
        feeder.join().map_err(|_| anyhow!("the feeder panicked"))?;
        match failure {
            Some(error) => Err(error),
            None if is_interrupted.load(Ordering::Relaxed) => bail!("interrupted"),
            None => {
                ensure!(count == total, "only {count} of {total} calls were answered");
                Ok(())
            }
        }
    })
}

/// Makes queued calls until none remain or one fails permanently.
fn work(
    http: &HttpClient,
    nodes: &[String],
    method: &str,
    queue: &Mutex<Receiver<WordCall>>,
    result_sender: &SyncSender<Result<(String, WordCount)>>,
    has_failed: &AtomicBool,
) {
    loop {
        let next = queue.lock().recv();
        let Ok(WordCall { sequence, word }) = next else { return };
        if has_failed.load(Ordering::Relaxed) {
            continue;
        }
        let call_result = call(http, nodes, sequence, &word, method)
            .with_context(|| format!("the call for {word:?} failed"));
        if result_sender.send(call_result.map(|call_result| (word, call_result))).is_err() {
            return;
        }
    }
}

/// Makes one call. Retries on the next node if a node does not reply or returns a retryable error.
pub(crate) fn call(
    http: &HttpClient,
    nodes: &[String],
    sequence: usize,
    word: &str,
    method: &str,
) -> Result<WordCount> {
    let path = call_path(WORKLOAD, word, method);
    let key = format!("{method}-{sequence}");
    let end = Instant::now() + RETRY_TIMEOUT;
    let mut sequence = sequence;
    loop {
        let request = http.request("POST", format!("{}{path}", nodes[sequence % nodes.len()]));
        let reply = match request.header("idempotency-key", &key).send() {
            Ok(reply) => reply,
            Err(error) if Instant::now() >= end => return Err(error),
            Err(_) => {
                sequence += 1;
                thread::sleep(RETRY_PAUSE);
                continue;
            }
        };
        if reply.status == 200 {
            let total = reply
                .text()
                .trim()
                .parse()
                .with_context(|| format!("unexpected reply {:?}", reply.text()))?;
            return Ok(WordCount {
                total,
                stamp: reply.owner_and_epoch().context("the reply does not identify its node")?,
            });
        }
        if !is_retryable(&reply) || Instant::now() >= end {
            bail!("status {}: {}", reply.status, reply.text());
        }
        sequence += 1;
        thread::sleep(RETRY_PAUSE);
    }
}

fn is_retryable(reply: &Reply) -> bool {
    reply.json::<serde_json::Value>().is_ok_and(|problem| problem["retryable"] == true)
}
