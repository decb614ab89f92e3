//! Counts words with many concurrent callers and checks that each call executes exactly once. Try killing a
//! node while it runs.
//!
//! ```sh
//! shardloom deploy target/guests/word-count.wasm --name words
//! cargo run -p shardloom-client --example count -- words 10000
//! ```
//!
//! `SHARDLOOM_SERVER` is a comma-separated list of node URLs. If `SHARDLOOM_ADMIN_TOKEN` is set, the client
//! fetches the shard map and calls owners directly.

use std::env;
use std::error::Error;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use shardloom_client::{Call, CallError, Client};
use tokio::task::JoinSet;

/// Number of concurrent callers.
const CALLERS: u32 = 16;
/// Number of distinct words per caller.
const WORDS: u32 = 50;

/// Statistics of one caller.
#[derive(Default)]
struct CallStats {
    calls: u32,
    direct: u32,
    retries: u32,
    slowest: Duration,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let workload = arguments.next().unwrap_or_else(|| "words".to_owned());
    let calls: u32 = arguments.next().map_or(Ok(10_000), |text| text.parse())?;
    let servers = env::var("SHARDLOOM_SERVER").unwrap_or_else(|_| "http://127.0.0.1:7080".to_owned());
    let mut builder = Client::builder().deadline(Duration::from_secs(30));
    for server in servers.split(',') {
        builder = builder.node(server);
    }
    if let Ok(token) = env::var("SHARDLOOM_ADMIN_TOKEN") {
        builder = builder.token(token);
    }
    let client = builder.build()?;

    let run = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos();
    let started = Instant::now();
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        callers.spawn(count(client.clone(), workload.clone(), format!("{run} {caller}"), calls / CALLERS));
    }
    let mut total = CallStats::default();
    while let Some(stats) = callers.join_next().await {
        let stats = stats??;
        total.calls += stats.calls;
        total.direct += stats.direct;
        total.retries += stats.retries;
        total.slowest = total.slowest.max(stats.slowest);
    }
    println!(
        "{} calls in {:.1} s, {} sent directly to the owner, {} retries; the slowest took {} ms",
        total.calls,
        started.elapsed().as_secs_f64(),
        total.direct,
        total.retries,
        total.slowest.as_millis()
    );
    Ok(())
}

/// Increments the words round-robin and checks each total against the caller's own count.
async fn count(client: Client, workload: String, caller: String, calls: u32) -> Result<CallStats, CallError> {
    let mut stats = CallStats::default();
    for number in 0..calls {
        let word = format!("{caller} {}", number % WORDS);
        let owner = client.owner(&workload, &word);
        let started = Instant::now();
        let reply = client.call(&Call::new(&workload, &word).idempotent()).await?;
        stats.slowest = stats.slowest.max(started.elapsed());
        let expected = (number / WORDS + 1).to_string();
        assert_eq!(String::from_utf8_lossy(&reply.body), expected, "{word:?} was counted once for each call");
        stats.calls += 1;
        stats.direct += u32::from(owner.as_ref() == Some(&reply.asked));
        stats.retries += reply.attempts - 1;
    }
    Ok(stats)
}
