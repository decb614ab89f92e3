//! Runs clusters of real node processes for tests, the demo and benchmarks.
//!
//! The harness uses only the CLI, the HTTP API and signals. It must not depend on a node's internals.
//!
//! - [`cluster`]: starts and kills nodes, and sends requests to them.
//! - [`machines`]: nodes that bootstrap a cluster by discovery.
//! - [`procedures`]: the manual's procedures, with each step interrupted and repeated.
//! - [`simulation`]: adapts the harness to the simulator.
//! - [`options`]: cluster configuration.
//! - [`process`]: one node's process and log.
//! - [`compile_cache`]: compiled code that all tests share.
//! - [`http`]: an HTTP client for the node API.
//! - [`epoch_checker`]: checks that replies agree on owners and epochs.
//! - [`command_line`]: runs the CLI; `cluster_cli` runs it against a cluster.
//! - [`clients`]: runs the client threads of a load.
//! - [`load`]: a counter load in which every correct reply is known in advance.
//! - [`sums`]: a load of additions without idempotency keys.
//! - [`history`]: operation histories and a linearizability checker.
//! - [`shared`]: a load on objects that all clients share, checked for linearizability.
//! - [`bank`]: a load of bank transfers, checked against a ledger.
//! - [`durable_calls`]: an exactly-once load of messages and timers; `payments` tracks the expected balances.
//! - [`live`]: a load of subscribers and WebSockets, which must receive each event once.
//! - [`sql`]: a load of SQL statements, checked against a model.
//! - [`proxy`]: nginx, HAProxy and Caddy.
//! - [`s3`]: an S3 server.
//! - [`bulk_rows`]: fills a cluster with rows, and compares the contents of clusters.
//! - [`random`]: a seeded random number generator.
//! - [`raw`]: raw socket I/O, for malformed requests.
//! - [`small_disk`]: a small file system for disk-full tests.
//! - [`wait`]: polls a condition until a deadline.
//! - [`network`]: allocates unused addresses.
//! - [`fault`]: fault injection other than signals, built on the modules below.
//! - [`namespaces`]: a network that can be partitioned.
//! - [`relay`]: a UDP relay that can drop a node's replies.
//! - [`delay`]: links that delay packets past call deadlines, and the checks for that fault.
//! - [`sites`]: partitions a cluster into two sites.
//! - [`external`]: a DNS server and a web server for the nodes' outbound requests.
//! - [`mount`]: per-node file systems.
//! - [`power`]: simultaneous power loss on all nodes.
//! - [`bad_sector`]: makes a sector of a file unreadable.
//! - [`failing_sync`]: makes a node's fdatasync fail.
//! - [`crash_points`]: interrupts a node at a chosen file operation.
//! - [`wrong_clock`]: steps a node's wall clock.
//! - [`disk_filler`]: fills a disk and frees it again.
//! - [`damage`]: corrupts the files of a stopped node.
//! - `orphans`: cleans up after killed harness processes.
//! - [`capability`]: detects which of these features the machine supports.
//! - [`tool`]: runs system programs.
//! - [`artefacts`]: locates the binary and the guests.

pub mod artefacts;
pub mod bad_sector;
pub mod bank;
pub mod bulk_rows;
pub mod capability;
pub mod clients;
pub mod cluster;
mod cluster_cli;
pub mod command_line;
pub mod compile_cache;
pub mod compilers;
pub mod crash_points;
pub mod damage;
pub mod delay;
pub mod disk_filler;
pub mod durable_calls;
pub mod epoch_checker;
pub mod external;
pub mod failing_sync;
pub mod fault;
pub mod history;
pub mod http;
pub mod live;
pub mod load;
pub mod machines;
mod metrics;
pub mod mount;
pub mod name_server;
pub mod namespaces;
pub mod network;
pub mod options;
mod orphans;
mod payments;
pub mod power;
pub mod procedures;
pub mod process;
pub mod proxy;
pub mod random;
pub mod raw;
pub mod relay;
pub mod s3;
pub mod shared;
pub mod simulation;
pub mod sites;
pub mod small_disk;
pub mod sql;
pub mod sums;
pub mod tool;
pub mod wait;
pub mod wrong_clock;

pub use cluster::{Cluster, ClusterOptions};
pub use epoch_checker::EpochChecker;
pub use http::{HttpClient, Reply};
pub use wait::until;
