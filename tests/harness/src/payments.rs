//! Payments between accounts as a careless client makes them: without idempotency keys, and each only once. What is
//! taken from one account goes to another by a message, so in the end all add up to nothing.

use anyhow::{Result, ensure};

use crate::shared::attempt::End;

/// So few that payments for one account meet each other.
pub(crate) const ACCOUNTS: usize = 12;

/// What each account may hold, by what clients were told.
#[derive(Clone, Debug, Default)]
pub(crate) struct Books {
    /// The least and the most.
    balances: [(i64, i64); ACCOUNTS],
    /// Payments that were answered.
    pub(crate) answered: u64,
}

impl Books {
    /// Notes how a payment of 1 has ended.
    pub(crate) fn note(&mut self, (from, to): (usize, usize), end: &End) {
        let (least, most) = match end {
            End::Answered(reply) if reply.status == 200 => (1, 1),
            End::Unknown(_) => (0, 1),
            End::Answered(_) | End::NotExecuted(_) => (0, 0),
        };
        self.answered += least as u64;
        self.add(from, (-most, -least));
        self.add(to, (least, most));
    }

    /// Adds those of another client.
    pub(crate) fn join(&mut self, other: &Books) {
        self.answered += other.answered;
        (0..ACCOUNTS).for_each(|account| self.add(account, other.balances[account]));
    }

    /// Whether the accounts hold this, once all messages are carried out.
    pub(crate) fn agree(&self, balances: &[i64]) -> Result<()> {
        for (account, (balance, (least, most))) in balances.iter().zip(self.balances).enumerate() {
            ensure!(
                (least..=most).contains(balance),
                "account {account} holds {balance}, and not {least} to {most}"
            );
        }
        ensure!(balances.iter().sum::<i64>() == 0, "a payment is lost, or has come twice: {balances:?}");
        Ok(())
    }

    fn add(&mut self, account: usize, (least, most): (i64, i64)) {
        self.balances[account].0 += least;
        self.balances[account].1 += most;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payment_without_an_answer_is_made_whole_or_not_at_all() {
        let mut books = Books::default();
        books.note((0, 1), &End::Unknown(String::new()));
        books.note((0, 1), &End::NotExecuted(String::new()));
        let agrees =
            [[0, 0], [-1, 1], [-1, 0], [0, 1], [-2, 2]].map(|balances| books.agree(&balances).is_ok());
        assert_eq!(agrees, [true, true, false, false, false]);
    }
}
