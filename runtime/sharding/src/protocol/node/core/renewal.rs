//! Renews the node's lease regularly. The lease expires as soon as either of the machine's clocks shows that
//! it has run out.

use std::time::Duration;

use super::super::super::lease::LeaseGrant;
use super::super::super::messages::{PeerMessage, ToLeader};
use super::super::super::rules::{Rule, Rules};
use super::super::super::timing::Time;
use super::super::outbox::send;
use super::super::{NodeCommand, Stall};
use super::NodeCore;

impl<R: Rules> NodeCore<R> {
    pub(super) fn renew_if_due(&mut self, now: Time, commands: &mut Vec<NodeCommand>) {
        let interval = self.lease.renew_every(now, &self.timing);
        if self.last_renewal.is_none_or(|last| now.since(last) >= interval) {
            self.renew(now, commands);
        }
    }

    /// Returns the reason why this node is not renewing its lease, if it is stalled.
    pub fn stall(&self, now: Time) -> Option<Stall> {
        self.stalls.check(now, &self.timing).filter(|_| self.rules.holds(Rule::RenewWithProgress))
    }

    /// Asks the leader, if one is known, to extend the lease. A stalled node does not renew.
    pub(super) fn renew(&mut self, now: Time, commands: &mut Vec<NodeCommand>) {
        let Some((leader, _)) = self.leader else { return };
        if self.stall(now).is_some() {
            return;
        }
        self.last_renewal = Some(now);
        let number = self.lease.renew(now);
        let renew = ToLeader::Renew { boot: self.boot, disk: self.me.disk, number };
        send(commands, leader, PeerMessage::ToLeader(renew));
        if self.reports.leaving {
            send(commands, leader, PeerMessage::ToLeader(ToLeader::Leaving { boot: self.boot }));
        }
        self.report_space(leader, number, commands);
    }

    pub(super) fn handle_grant(&mut self, now: Time, grant: LeaseGrant) {
        if grant.boot == self.boot && grant.proposal > self.applied_proposal {
            self.stalls.grant_blocked(now, grant.proposal);
        }
        if self.lease.handle_grant(self.rules, grant, self.applied_proposal) {
            self.outbox.push(NodeCommand::LeaseUntil(self.lease.until()));
        }
    }

    /// Shortens the lease by the length of a machine pause, because the leader's clock kept running.
    pub(super) fn handle_pause(&mut self, now: Time, span: Duration, commands: &mut Vec<NodeCommand>) {
        if self.rules.holds(Rule::WallClockEndsLease) {
            self.lease.deduct_pause(span);
            self.outbox.push(NodeCommand::LeaseUntil(self.lease.until()));
        }
        self.renew(now, commands);
    }
}
