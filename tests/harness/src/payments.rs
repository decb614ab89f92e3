//! The expected results of payments that are sent only once, without idempotency keys. A message carries each
//! amount from one account to another, so the balances must sum to zero in the end.

use anyhow::{Result, ensure};

use crate::shared::attempt::AttemptOutcome;

/// Few enough that payments to one account contend with each other.
pub(crate) const ACCOUNTS: usize = 12;

/// The possible balances of each account, given the replies that clients received.
#[derive(Clone, Debug, Default)]
pub(crate) struct BalanceRanges {
    /// The minimum and maximum of each account.
    balances: [(i64, i64); ACCOUNTS],
    /// The number of acknowledged payments.
    pub(crate) acknowledged: u64,
}

impl BalanceRanges {
    /// Records the outcome of a payment of 1.
    pub(crate) fn record(&mut self, from: usize, to: usize, outcome: &AttemptOutcome) {
        let (min, max) = match outcome {
            AttemptOutcome::Answered(reply) if reply.status == 200 => (1, 1),
            AttemptOutcome::Unknown(_) => (0, 1),
            AttemptOutcome::Answered(_) | AttemptOutcome::NotExecuted(_) => (0, 0),
        };
        self.acknowledged += min as u64;
        self.add(from, -max, -min);
        self.add(to, min, max);
    }

    /// Adds another client's payments.
    pub(crate) fn merge(&mut self, other: &BalanceRanges) {
        self.acknowledged += other.acknowledged;
        for (account, (min, max)) in other.balances.into_iter().enumerate() {
            self.add(account, min, max);
        }
    }

    /// Checks the final balances, after all messages have been delivered.
    pub(crate) fn check_balances(&self, balances: &[i64]) -> Result<()> {
        for (account, (balance, (min, max))) in balances.iter().zip(self.balances).enumerate() {
            ensure!(
                (min..=max).contains(balance),
                "account {account} holds {balance}, expected {min} to {max}"
            );
        }
        ensure!(balances.iter().sum::<i64>() == 0, "a payment was lost or duplicated: {balances:?}");
        Ok(())
    }

    fn add(&mut self, account: usize, min: i64, max: i64) {
        self.balances[account].0 += min;
        self.balances[account].1 += max;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_payment_is_atomic() {
        let mut ranges = BalanceRanges::default();
        ranges.record(0, 1, &AttemptOutcome::Unknown(String::new()));
        ranges.record(0, 1, &AttemptOutcome::NotExecuted(String::new()));
        let agrees = [[0, 0], [-1, 1], [-1, 0], [0, 1], [-2, 2]]
            .map(|balances| ranges.check_balances(&balances).is_ok());
        assert_eq!(agrees, [true, true, false, false, false]);
    }
}
