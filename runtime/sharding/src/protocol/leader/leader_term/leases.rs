//! Grants leases, and waits for old owners' leases to expire.

use std::time::Duration;

use crate::ids::{Boot, Epoch, NodeId};

use super::super::super::control::ShardControl;
use super::super::super::lease::LeaseBound;
use super::super::super::messages::FromLeader;
use super::super::super::rules::{Rule, Rules};
use super::super::super::timing::Time;
use super::super::LeaderCommand;
use super::{LeaderConfig, LeaderTerm};

impl LeaderTerm {
    /// Updates the lease bound from the control log.
    pub(in super::super) fn set_lease_bound(&mut self, now: Time, bound: LeaseBound) {
        self.grantor.set_bound(now, bound);
    }

    /// Grants a lease if a quorum has recently acknowledged this leader (rules 16 and 17). Returns the
    /// reply to the renewal.
    pub(super) fn grant<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        control: &ShardControl,
        from: NodeId,
        boot: Boot,
        number: u64,
    ) -> Option<FromLeader> {
        let lease = self.grantor.lease(config.rules, now, &config.settings.timing);
        let lease = lease.filter(|_| config.is_member(from))?;
        let proposal = control.newest_proposal();
        self.nodes.record_grant(from, now, proposal, lease.at_most);
        let ms = |lease: Duration| u32::try_from(lease.as_millis()).unwrap_or(u32::MAX);
        Some(match lease.stated.map(ms) {
            Some(lease_ms) => FromLeader::GrantWithLength { boot, number, proposal, lease_ms },
            None => FromLeader::Grant { boot, number, proposal },
        })
    }

    /// Whether the old owner has sealed `epoch` or a newer one, or its lease has certainly expired (rule 17).
    pub(super) fn has_stopped<R: Rules>(
        &self,
        config: &LeaderConfig<R>,
        now: Time,
        old_owner: NodeId,
        epoch: Epoch,
    ) -> bool {
        let own_expired = self.nodes.leases_expired_before(old_owner, now, epoch)
            || !config.rules.is_enabled(Rule::WaitForLease);
        let earlier_expired =
            self.grantor.earlier_leases_expired(now) || !config.rules.is_enabled(Rule::WaitAfterElection);
        self.nodes.sealed_through(old_owner) >= epoch || (own_expired && earlier_expired)
    }

    /// Writes the lease bound that this leader needs to the control log, if it differs from the current one.
    pub(super) fn write_lease_bound<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        commands: &mut Vec<LeaderCommand>,
    ) {
        if let Some(ms) = self.grantor.bound_to_write(config.rules, now, &config.settings.timing) {
            let write_id = self.writes.next_id();
            commands.push(LeaderCommand::SetLeaseBound { write_id, term: self.term, ms });
        }
    }
}
