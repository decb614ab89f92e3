//! Holds the transaction of the current call. The slot is shared with the code that ends the transaction,
//! because a streamed call's transaction ends before its guest does.

use std::sync::Arc;
use wasmtime::UpdateDeadline;

use parking_lot::{Mutex, MutexGuard};
use shardloom_objects::StateError;
use shardloom_objects::transaction::Transaction;

use crate::buffer_budget::BufferLease;
use crate::call::{CallError, CallOutput, Failure, Reply};
use crate::cpu_time::TimeLimiter;
use crate::stateless::StatelessAccess;

/// A guest's current access to state. Clones refer to the same slot.
#[derive(Clone, Default)]
pub(crate) struct TransactionSlot(Arc<SharedSlot>);

#[derive(Default)]
struct SharedSlot {
    state: Mutex<TransactionState>,
    lease: BufferLease,
    is_stateless: bool,
}

#[derive(Default)]
#[expect(clippy::large_enum_variant, reason = "a box would cost every call an allocation")]
enum TransactionState {
    /// No call is running.
    #[default]
    NoCall,
    /// A call is running, and its transaction is open.
    Open(Transaction),
    /// A call is running, and its transaction has ended.
    Closed {
        /// Whether the guest has tried to use it since.
        was_used: bool,
    },
}

/// The error for state access outside a call.
#[derive(Debug, thiserror::Error)]
#[error("state can only be accessed during a call")]
struct NoActiveCall;

/// The error for state access after a streamed response has started.
#[derive(Debug, thiserror::Error)]
#[error(
    "the call's transaction ended when the response headers were sent: access state before starting the \
     response"
)]
pub(crate) struct TransactionClosed;

/// The error for a call that replies in the middle of an SQL transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the call ended with an open SQL transaction: close each BEGIN and SAVEPOINT before replying")]
pub struct OpenTransaction;

impl TransactionSlot {
    pub(crate) fn new(is_stateless: bool) -> TransactionSlot {
        TransactionSlot(Arc::new(SharedSlot { is_stateless, ..SharedSlot::default() }))
    }

    pub(crate) fn is_stateless(&self) -> bool {
        self.0.is_stateless
    }

    fn lock(&self) -> MutexGuard<'_, TransactionState> {
        self.0.state.lock()
    }

    /// Handles a tick of a call that holds `other_bytes` besides its transaction.
    pub(crate) fn tick(
        &self,
        time_limiter: &mut TimeLimiter,
        other_bytes: u64,
    ) -> wasmtime::Result<UpdateDeadline> {
        let update = time_limiter.tick()?;
        let must_wait = match &*self.lock() {
            TransactionState::Open(transaction) => {
                self.0.lease.grow_to(transaction.batch_bytes() + other_bytes)
            }
            _ => false,
        };
        let deadline =
            time_limiter.deadline().filter(|_| must_wait && !matches!(update, UpdateDeadline::Interrupt));
        let Some(deadline) = deadline else { return Ok(update) };
        let slot = self.clone();
        // After a timeout, the next tick stops the call.
        let wait = async move { slot.0.lease.wait(deadline.into()).await };
        Ok(UpdateDeadline::YieldCustom(1, Box::pin(wait)))
    }

    /// Returns the call's part of the budget for buffers.
    pub(crate) fn release_buffers(&self) {
        self.0.lease.release();
    }

    /// Opens a call's transaction.
    pub(crate) fn open(&self, transaction: Transaction) {
        *self.lock() = TransactionState::Open(transaction);
    }

    /// Ends the transaction while the call continues.
    pub(crate) fn close(&self) -> Option<Transaction> {
        self.release_buffers();
        Self::into_transaction(std::mem::replace(
            &mut *self.lock(),
            TransactionState::Closed { was_used: false },
        ))
    }

    /// Returns whether the current call's transaction has ended.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(*self.lock(), TransactionState::Closed { .. })
    }

    /// Returns whether the guest has tried to use the current call's transaction after its end.
    pub(crate) fn was_used_after_close(&self) -> bool {
        matches!(*self.lock(), TransactionState::Closed { was_used: true })
    }

    /// Ends the call, and returns its transaction if that is still open.
    pub(crate) fn end(&self) -> Option<Transaction> {
        let transaction = Self::into_transaction(std::mem::take(&mut *self.lock()))?;
        self.0.lease.grow_to(transaction.batch_bytes());
        Some(transaction)
    }

    fn into_transaction(state: TransactionState) -> Option<Transaction> {
        match state {
            TransactionState::Open(transaction) => Some(transaction),
            TransactionState::NoCall | TransactionState::Closed { .. } => None,
        }
    }

    /// Runs an operation in the current call's transaction.
    ///
    /// The inner error means that the transaction has ended. The outer error means that no call is running or
    /// that the state cannot be read.
    pub(crate) fn with<T>(
        &self,
        operation: impl FnOnce(&mut Transaction) -> Result<T, StateError>,
    ) -> wasmtime::Result<Result<T, TransactionClosed>> {
        if self.is_stateless() {
            return Err(StatelessAccess.into());
        }
        match &mut *self.lock() {
            TransactionState::Open(transaction) => Ok(Ok(operation(transaction)?)),
            TransactionState::Closed { was_used } => {
                *was_used = true;
                Ok(Err(TransactionClosed))
            }
            TransactionState::NoCall => Err(NoActiveCall.into()),
        }
    }
}

/// Combines a call's result with the writes that it may commit.
pub(crate) fn into_output(result: Result<Reply, CallError>, transaction: Option<Transaction>) -> CallOutput {
    match transaction.filter(|_| result.as_ref().is_ok_and(Reply::should_commit)) {
        Some(transaction) if transaction.has_open_sql_transaction => CallOutput {
            result: Err(Failure::Failed(OpenTransaction.to_string()).into()),
            writes: Vec::new(),
        },
        to_commit => {
            CallOutput { result, writes: to_commit.map(Transaction::into_writes).unwrap_or_default() }
        }
    }
}
