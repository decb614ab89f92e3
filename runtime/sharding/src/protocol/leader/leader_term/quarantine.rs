//! Quarantines members that have repeated outages, provided that most members stay out of quarantine.

use crate::ids::NodeId;
use crate::plan::{Member, MemberStatus};

use super::super::super::rules::Rules;
use super::super::super::timing::Time;
use super::super::LeaderCommand;
use super::super::flaps::may_be_quarantined;
use super::{LeaderConfig, LeaderTerm};

impl<R: Rules> LeaderConfig<R> {
    fn quarantined(&self) -> impl Iterator<Item = NodeId> {
        let members = self.members.iter();
        let members = members.filter(|member| member.status == MemberStatus::Quarantined);
        members.map(|member| member.replica.node)
    }

    /// Whether the member should own shards only if no other member can.
    pub(super) fn is_excluded(&self, node: NodeId) -> bool {
        let mut members = self.members.iter().filter(|member| member.replica.node == node);
        members.any(|member| matches!(member.status, MemberStatus::Quarantined | MemberStatus::Ineligible))
    }
}

impl LeaderTerm {
    /// Aborts moves to quarantined members.
    pub(in super::super) fn apply_quarantines<R: Rules>(&mut self, config: &LeaderConfig<R>) {
        self.flaps.retain(|node| config.is_member(node));
        for node in config.quarantined() {
            self.moves.abort_moves_to(node);
            self.manual_plans.prune(|change| change.owner != node);
        }
        self.last_scan.stale = true;
    }

    /// Ends the moves that would hand a shard to a member that has just become ineligible. A joining node
    /// reports that it is compiling only after its first moves have started.
    pub(in super::super) fn replan_for_ineligible<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        previous_members: &[Member],
    ) {
        let is_new = |member: &&Member| {
            member.status == MemberStatus::Ineligible && !previous_members.contains(member)
        };
        for member in config.members.iter().filter(is_new) {
            self.moves.supersede_handovers_to(member.replica.node);
        }
    }

    /// Counts outages, and requests a quarantine for members with too many.
    pub(super) fn check_flaps<R: Rules>(
        &mut self,
        config: &LeaderConfig<R>,
        now: Time,
        commands: &mut Vec<LeaderCommand>,
    ) {
        let timing = &config.settings.timing;
        let has_quorum = self.grantor.has_quorum(now, timing);
        let nodes = &self.nodes;
        let is_unreachable = |node: NodeId| !nodes.is_live(node, now, timing);
        self.flaps.tick(now, timing, has_quorum, is_unreachable, |node| nodes.is_leaving(node));
        config.quarantined().for_each(|node| self.flaps.reset(node));
        for (node, outages) in self.flaps.flapping_nodes(now, config.flaps, timing) {
            if !may_quarantine(config, node) {
                continue;
            }
            self.flaps.record_request(now, node);
            let (write_id, window) = (self.writes.next_id(), config.flaps.window);
            commands.push(LeaderCommand::Quarantine { write_id, node, outages, window });
        }
    }
}

/// Whether `node` may be quarantined in addition to the members that already are.
fn may_quarantine<R: Rules>(config: &LeaderConfig<R>, node: NodeId) -> bool {
    let active = config.members.iter();
    let active =
        active.filter(|member| !matches!(member.status, MemberStatus::Draining | MemberStatus::Lost));
    let quarantined_count = config.quarantined().count();
    let is_candidate =
        |member: &Member| member.replica.node == node && member.status != MemberStatus::Quarantined;
    active.clone().any(is_candidate) && may_be_quarantined(quarantined_count + 1, active.count())
}
