//! Starts, supervises and stops the nodes of `shardloom dev`.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use shardloom::config::NodeConfig;
use shardloom_cli::client::Client;
use shardloom_cli::output;
use shardloom_cli::watch::ProjectWatcher;
use shardloom_cluster::ClusterError;
use shardloom_node::node::boot;
use shardloom_threads::CallRuntime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

use super::dev_home::DevHome;

/// How long the cluster may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between scans of a watched project, each of which takes a millisecond or two.
const WATCH_INTERVAL: Duration = Duration::from_millis(40);

/// Returns whether the process should outlive its terminal, as under `nohup`.
fn ignores_sighup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored_mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored_mask = ignored_mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    // The lowest bit stands for signal 1.
    ignored_mask & 1 << (SignalKind::hangup().as_raw_value() - 1) != 0
}

/// The nodes that run in this process.
pub(super) struct DevCluster<'a> {
    home: &'a DevHome<'a>,
    runtime: CallRuntime,
    /// Each task returns its node's index.
    nodes: JoinSet<(u16, anyhow::Result<()>)>,
    /// The stopped nodes that need a join token: new ones, and those whose join was interrupted.
    pub(super) unjoined: Vec<u16>,
    shutdown: CancellationToken,
    interrupted: CancellationToken,
    /// Cancelled by a second interrupt.
    aborted: CancellationToken,
    _listener: JoinSet<()>,
}

impl<'a> DevCluster<'a> {
    pub(super) fn new(home: &'a DevHome<'a>) -> anyhow::Result<Self> {
        let runtime = boot::runtime(&home.config(1).limits)?;
        let interrupt_token = CancellationToken::new();
        let abort_token = CancellationToken::new();
        let mut listener = JoinSet::new();
        let tokens = [interrupt_token.clone(), abort_token.clone()];
        let listen = async move {
            let Ok(mut terminate) = signal(SignalKind::terminate()) else { return };
            let mut hang_up = (!ignores_sighup()).then(|| signal(SignalKind::hangup()).ok()).flatten();
            for tokens in tokens {
                tokio::select! {
                    result = tokio::signal::ctrl_c() => if result.is_err() { return },
                    _ = terminate.recv() => {}
                    Some(_) = async { hang_up.as_mut()?.recv().await } => {}
                }
                tokens.cancel();
            }
        };
        listener.spawn_on(listen, runtime.handle());
        let (nodes, shutdown) = (JoinSet::new(), CancellationToken::new());
        Ok(Self {
            home,
            runtime,
            nodes,
            unjoined: Vec::new(),
            shutdown,
            interrupted: interrupt_token,
            aborted: abort_token,
            _listener: listener,
        })
    }

    pub(super) fn start(&mut self, index: u16, config: NodeConfig) {
        let node = boot::run(config, self.shutdown.clone());
        self.nodes.spawn_on(async move { (index, node.await) }, self.runtime.handle());
    }

    pub(super) fn running_count(&self) -> usize {
        self.nodes.len()
    }

    /// Polls until `poll` returns a value. Fails if a node exits early or on Ctrl-C.
    pub(super) fn wait<T>(
        &mut self,
        description: &str,
        mut poll: impl FnMut(&mut Self) -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            self.reap_nodes()?;
            if self.interrupted.is_cancelled() {
                bail!("interrupted before the cluster was up");
            }
            if let Some(value) = poll(self)? {
                return Ok(value);
            }
            if Instant::now() >= deadline {
                bail!(
                    "timed out after {READY_TIMEOUT:?} waiting for {description}; set SHARDLOOM_LOG=info to see the \
                     node logs"
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Lets the nodes serve until interrupted, while watching a directory for changes.
    pub(super) fn serve(&mut self, mut watch: Option<ProjectWatcher>, client: &Client) -> anyhow::Result<()> {
        while !self.interrupted.is_cancelled() {
            self.reap_nodes()?;
            if let Some(watch) = &mut watch {
                watch.poll(client);
            }
            std::thread::sleep(if watch.is_some() { WATCH_INTERVAL } else { POLL_INTERVAL });
        }
        Ok(())
    }

    /// Handles the nodes that have exited.
    fn reap_nodes(&mut self) -> anyhow::Result<()> {
        while let Some(exit) = self.nodes.try_join_next() {
            self.handle_exit(exit)?;
        }
        Ok(())
    }

    /// Handles a node that exited on its own. If it was removed from the cluster, the others keep serving.
    /// If it has not joined yet, it is queued for that. Fails if it exited for another reason or was the last
    /// node.
    fn handle_exit(&mut self, exit: NodeExit) -> anyhow::Result<()> {
        let (index, exit) = exit.context("a node failed")?;
        let error = match exit {
            Ok(()) => bail!("a node stopped unexpectedly"),
            Err(error) if was_removed(&error) => error,
            Err(error) if is_unjoined(&error) && !self.nodes.is_empty() => {
                self.unjoined.push(index);
                return Ok(());
            }
            Err(error) => return Err(error.context("a node failed")),
        };
        self.home.mark_removed(index)?;
        if self.nodes.is_empty() {
            return Err(error.context("the last node stopped"));
        }
        let advice = self.home.removal_advice(index);
        let remaining = self.nodes.len();
        output::print_stderr(format!(
            "node-{index} was removed from the cluster and has stopped; {remaining} node(s) still running; {advice}"
        ));
        Ok(())
    }

    /// Stops all nodes and waits for them, unless interrupted again.
    pub(super) fn stop(mut self) -> anyhow::Result<()> {
        self.shutdown.cancel();
        output::print_final("shutting down".to_owned());
        self.runtime.block_on(async {
            loop {
                tokio::select! {
                    exit = self.nodes.join_next() => match exit {
                        Some(exit) => match exit? {
                            (index, Err(error)) if was_removed(&error) => self.home.mark_removed(index)?,
                            (_, Err(error)) if is_unjoined(&error) => {}
                            (_, exit) => exit?,
                        },
                        None => return Ok(()),
                    },
                    () = self.aborted.cancelled() => bail!("interrupted a second time: shutdown aborted"),
                }
            }
        })
    }
}

/// A node's index and exit result.
type NodeExit = Result<(u16, anyhow::Result<()>), JoinError>;

/// Returns whether a node exited because it is no longer a member.
fn was_removed(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| matches!(cause.downcast_ref(), Some(ClusterError::Removed { .. })))
}

/// Returns whether a node exited because it has files, but never became a member.
fn is_unjoined(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| matches!(cause.downcast_ref(), Some(ClusterError::NoCluster)))
}
