//! The leader core: the configuration that every node tracks, plus the term state while the node is the
//! leader.

use super::super::control::ShardControl;
use super::super::lease::LeaseBound;
use super::super::rules::{AllRules, Rules};
use super::super::timing::Time;
use super::leader_term::{LeaderConfig, LeaderTerm};
use super::{
    AcceptedPlan, FlapRule, LeaderCommand, LeaderEvent, LeaderSettings, MoveCounters, MoveStatus, MoveTotals,
    PlanPreview, PlanRejection, PreviewRequest, RebalanceOrder, RebalancingMode, SizeReports, StalledMove,
};
use crate::ids::{NodeId, Term};
use crate::plan::{Groups, Member};

/// The leader's side of the protocol.
#[derive(Clone, Debug)]
pub struct LeaderCore<R: Rules = AllRules> {
    config: LeaderConfig<R>,
    leading: Option<LeaderTerm>,
}

impl LeaderCore {
    /// Creates a core that is not the leader yet.
    pub fn new(settings: LeaderSettings) -> LeaderCore {
        LeaderCore::with_rules(AllRules, settings)
    }
}

impl<R: Rules> LeaderCore<R> {
    /// Creates a core that enforces only `rules`.
    pub fn with_rules(rules: R, settings: LeaderSettings) -> LeaderCore<R> {
        let (members, weights, rebalancing_mode) = (Vec::new(), Vec::new(), RebalancingMode::default());
        let flaps = FlapRule::default();
        let bound = LeaseBound::default();
        LeaderCore {
            config: LeaderConfig {
                rules,
                settings,
                members,
                groups: Groups::default(),
                weights,
                rebalancing: rebalancing_mode,
                flaps,
                bound,
                size_reports: SizeReports::Optional,
            },
            leading: None,
        }
    }

    /// Sets whether a new leader waits for [`LeaderEvent::Sizes`] before it balances replicas.
    #[must_use]
    pub fn with_size_reports(mut self, size_reports: SizeReports) -> LeaderCore<R> {
        self.config.size_reports = size_reports;
        self
    }

    /// Handles one event and appends the resulting commands. `control` is the applied control state at the
    /// time of the event or later.
    pub fn step(
        &mut self,
        now: Time,
        control: &ShardControl,
        event: LeaderEvent,
        commands: &mut Vec<LeaderCommand>,
    ) {
        let event = match event {
            LeaderEvent::Elected { term, at } => {
                self.leading = Some(LeaderTerm::new(&self.config, now, term, at, control));
                LeaderEvent::Tick
            }
            LeaderEvent::Deposed => {
                self.leading = None;
                return;
            }
            LeaderEvent::Members(members) => {
                let previous_members = std::mem::replace(&mut self.config.members, members);
                if let Some(leader_term) = &mut self.leading {
                    leader_term.replan_for_ineligible(&self.config, &previous_members);
                    leader_term.apply_quarantines(&self.config);
                }
                LeaderEvent::Tick
            }
            LeaderEvent::Groups(groups) => {
                self.config.groups = groups;
                if let Some(leader_term) = &mut self.leading {
                    leader_term.handle_new_groups();
                }
                LeaderEvent::Tick
            }
            LeaderEvent::Weights(weights) => {
                self.config.weights = weights;
                if let Some(leader_term) = &mut self.leading {
                    leader_term.handle_new_weights();
                }
                LeaderEvent::Tick
            }
            LeaderEvent::WeigherChanged => {
                if let Some(leader_term) = &mut self.leading {
                    leader_term.end_cooldowns();
                }
                // Do not plan with the old weights.
                return;
            }
            LeaderEvent::Settings(set) => {
                self.config.settings.plan.replicas = set.replicas;
                self.config.settings.moves_in_flight = set.moves_in_flight;
                self.config.settings.plan.threshold_percent = set.threshold_percent;
                self.config.settings.timing.cool_down = set.cool_down;
                self.config.rebalancing = set.rebalancing;
                self.config.flaps = set.flaps;
                if let Some(grace) = set.replica_grace {
                    self.config.settings.timing.replica_grace = grace;
                }
                if let Some(leader_term) = &mut self.leading {
                    leader_term.discard_plan();
                }
                LeaderEvent::Tick
            }
            LeaderEvent::Leases(bound) => {
                self.config.bound = bound;
                if let Some(leader_term) = &mut self.leading {
                    leader_term.set_lease_bound(now, bound);
                }
                LeaderEvent::Tick
            }
            event => event,
        };
        if let Some(leader_term) = &mut self.leading {
            leader_term.step(&self.config, now, control, event, commands);
        }
    }

    /// Whether this node is the leader and has received a renewal from `node` within one lease period.
    pub fn is_live(&self, now: Time, node: NodeId) -> bool {
        self.leading.as_ref().is_some_and(|leader_term| leader_term.is_live(&self.config, now, node))
    }

    /// Whether this node is the leader and `node` has reported a full disk.
    pub fn is_full(&self, node: NodeId) -> bool {
        self.leading.as_ref().is_some_and(|leader_term| leader_term.is_full(node))
    }

    /// Whether this node is the leader and `node` has announced that it is shutting down.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.leading.as_ref().is_some_and(|leader_term| leader_term.is_leaving(node))
    }

    /// Whether this node is the leader and knows enough shard sizes to balance replicas.
    pub fn has_sizes(&self) -> bool {
        self.leading.as_ref().is_some_and(LeaderTerm::has_sizes)
    }

    /// Returns the progress of running moves, the number of queued moves, and the outcomes of finished moves.
    /// All are empty unless this node is the leader.
    pub fn moves(&self, now: Time) -> (Vec<MoveStatus>, usize, MoveTotals) {
        self.leading.as_ref().map_or_else(Default::default, |leader_term| leader_term.moves(now))
    }

    /// Returns the progress of all moves together, if this node is the leader and there are any.
    pub fn total_progress(&self, control: &ShardControl) -> Option<super::TotalProgress> {
        self.leading.as_ref()?.total_progress(control)
    }

    /// Returns the current term and the outcomes of the changes made in it, if this node is the leader.
    pub fn move_counters(&self) -> Option<(Term, &MoveCounters)> {
        self.leading.as_ref().map(LeaderTerm::move_counters)
    }

    /// Returns the moves that have stalled repeatedly and are still needed. Empty unless this node is the
    /// leader.
    pub fn stalled_moves(&self, now: Time) -> Vec<StalledMove> {
        self.leading.as_ref().map_or_else(Vec::new, |leader_term| leader_term.stalled_moves(now))
    }

    /// Returns the plan that the leader would make now, under any assumptions in `request`. The plan is
    /// retained so that an operator can execute it.
    ///
    /// Fails if this node is not the leader or the assumptions are impossible.
    pub fn preview(
        &mut self,
        now: Time,
        control: &ShardControl,
        request: &PreviewRequest,
    ) -> Result<PlanPreview, PlanRejection> {
        let leader_term = self.leading.as_mut().ok_or(PlanRejection::NotLeader)?;
        leader_term.preview(&self.config, now, control, request)
    }

    /// Accepts a request to execute a previewed plan or to rebalance now. The moves start in the next step.
    ///
    /// Fails if this node is not the leader, or if the plan is unknown or no longer applies.
    pub fn rebalance(
        &mut self,
        now: Time,
        control: &ShardControl,
        order: RebalanceOrder,
    ) -> Result<AcceptedPlan, PlanRejection> {
        let leader_term = self.leading.as_mut().ok_or(PlanRejection::NotLeader)?;
        leader_term.rebalance(&self.config, now, control, order)
    }

    /// Returns the members from the last `Members` event.
    pub fn members(&self) -> &[Member] {
        &self.config.members
    }
}
