//! Waiting for submissions to become durable.

use tokio::sync::watch;

use super::error::WalError;

/// The sequence number of a submission, counted from 1 since the log was opened. The durable submissions are
/// always a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WriteSeq(pub u64);

/// The log's durable position, and the reason that it stopped, if it has.
#[derive(Clone, Debug)]
pub(crate) enum DurabilityState {
    Durable(WriteSeq),
    /// The writer has stopped. Submissions up to and including this one are durable, and later ones never
    /// will be.
    Stopped(WriteSeq, WalError),
}

/// A watcher of the log's durable position. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WalProgress {
    durability: watch::Receiver<DurabilityState>,
}

impl WalProgress {
    pub(crate) fn new(durability: watch::Receiver<DurabilityState>) -> WalProgress {
        WalProgress { durability }
    }

    /// Returns the newest durable submission. All earlier ones are durable too.
    pub fn durable(&self) -> WriteSeq {
        match &*self.durability.borrow() {
            DurabilityState::Durable(seq) | DurabilityState::Stopped(seq, _) => *seq,
        }
    }

    /// Waits until `seq` is durable. If the log stops first, returns the error that stopped it.
    ///
    /// # Cancel safety
    /// Cancel safe. Dropping the future does not affect the submission.
    pub async fn wait_for(&mut self, seq: WriteSeq) -> Result<(), WalError> {
        let is_done = |durability: &DurabilityState| match durability {
            DurabilityState::Durable(durable) => *durable >= seq,
            DurabilityState::Stopped(..) => true,
        };
        match self.durability.wait_for(is_done).await {
            Ok(durability) => match &*durability {
                DurabilityState::Stopped(durable, error) if *durable < seq => Err(error.clone()),
                _ => Ok(()),
            },
            Err(_) => Err(WalError::Closed),
        }
    }

    /// Waits until the durable position advances past the last one seen by this watcher, and returns it. If
    /// the log stops, returns the error that stopped it ([`WalError::Closed`] after a clean close).
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn changed(&mut self) -> Result<WriteSeq, WalError> {
        if let DurabilityState::Stopped(_, error) = &*self.durability.borrow() {
            return Err(error.clone());
        }
        self.durability.changed().await.map_err(|_| WalError::Closed)?;
        match &*self.durability.borrow_and_update() {
            DurabilityState::Durable(seq) => Ok(*seq),
            DurabilityState::Stopped(_, error) => Err(error.clone()),
        }
    }
}

/// A handle to a pending submission. Dropping it does not cancel the submission.
#[derive(Clone, Debug)]
pub struct WriteTicket {
    seq: WriteSeq,
    progress: WalProgress,
}

impl WriteTicket {
    pub(crate) fn new(seq: WriteSeq, progress: WalProgress) -> WriteTicket {
        WriteTicket { seq, progress }
    }

    pub fn seq(&self) -> WriteSeq {
        self.seq
    }

    /// Waits until this submission and all earlier ones are durable. If the log stops first, returns the
    /// error that stopped it.
    ///
    /// # Cancel safety
    /// Dropping the future does not affect the submission.
    pub async fn durable(mut self) -> Result<(), WalError> {
        self.progress.wait_for(self.seq).await
    }
}
