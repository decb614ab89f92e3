//! A client for calling, querying and subscribing to workloads on a Shardloom cluster. Requests go directly
//! to the shard's owner when it is known.
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! use shardloom_client::{Call, Client};
//!
//! let client = Client::open(["http://127.0.0.1:7080", "http://127.0.0.1:7090"])?;
//! let reply = client.call(&Call::new("words", "shardloom").body("3").idempotent()).await?;
//! println!("{} from node {}", String::from_utf8_lossy(&reply.body), reply.place.node);
//! # Ok(())
//! # }
//! ```
//!
//! # Retries
//!
//! All attempts share one deadline, and their number is limited. Between rounds over the nodes, the client
//! backs off exponentially with jitter, and waits at least as long as a node's `retry-after`.
//!
//! | outcome of the attempt | without an idempotency key | with an idempotency key |
//! |---|---|---|
//! | could not connect | try the next node | try the next node |
//! | rejected with `executed: no`, `retryable: true` | try the next node, after a backoff if the shard is overloaded | same |
//! | `executed: unknown`, or no response | **no retry**: fails with [`Executed::Unknown`] | try the next node |
//! | `rolled-back`, or a permanent error | no retry | no retry |
//!
//! Because a node may hang, a call with an idempotency key waits for one node for at most
//! [`Builder::attempt_time`], and at most half of the remaining time. If any attempt has an unknown outcome,
//! the error is `Unknown` even if the last attempt was rejected.
//!
//! A [query](Client::ask) is retried like a call with an idempotency key, and never fails with `Unknown`.
//!
//! # Feed reconnection
//!
//! | condition | the [`Feed`] |
//! |---|---|
//! | end of stream, connection failure, or [idle timeout](Feed::silence) | resumes on another node, after the last complete event |
//! | a 200 with `retry`; a 429, 502, 503 or 504 | the same, after the delay in `retry` or `retry-after` |
//! | any other status; the workload's `guest-timeout` or `no-response` | returns the error |
//! | a response that is not an event stream, or an event over 65 MiB | returns [`Reason::Strange`] |
//!
//! After a healthy connection, the first backoff is 0.1 to 0.2 s. It then doubles, up to 5 s. A feed never
//! stops retrying on its own.
//!
//! # Code layout
//!
//! The crate depends only on the HTTP API and on the cluster's key hashing. In reading order:
//!
//! - [`Call`], [`Reply`] and [`CallError`] are a request and its outcomes.
//! - [`Client`], created by [`Builder`], runs the retry loop.
//! - `retry` decides whether to retry, `candidates` picks the nodes, `cluster_pin` picks the cluster, and
//!   `owners` and `placement` cache the shard map. These use no clock and no I/O.
//! - `attempt` sends one request, `pool` manages connections, `map_fetcher` fetches the shard map, and
//!   `routing` holds the state that calls share.
//! - [`Feed`] runs a subscriber's reconnect loop, and `events` parses each [`Update`] from the stream.

#![warn(missing_docs)]

mod address;
mod attempt;
mod builder;
mod call;
mod candidates;
mod client;
mod cluster_pin;
mod error;
mod events;
mod feed;
mod map_fetcher;
mod owners;
mod placement;
mod pool;
mod retry;
mod routing;

pub use address::{Address, AddressError};
pub use builder::{BuildError, Builder};
pub use call::{Call, Place, Reply};
pub use client::Client;
pub use error::{CallError, Executed, Failure, Problem, Reason};
pub use events::{DecodedUpdate, Update};
pub use feed::Feed;
pub use map_fetcher::MapError;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
