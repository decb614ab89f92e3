//! Tests for the leader's plans: previews, manual rebalancing, pausing and cooldowns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{Boot, DiskId, Epoch, NodeId, Replica, ShardId, Term};
use shardloom_sharding::plan::{Member, MemberStatus, PlanSettings, Reason, SETS_PER_NODE, Zone};
use shardloom_sharding::protocol::control::ShardControl;
use shardloom_sharding::protocol::leader::{
    ClusterSettings, FlapRule, LeaderCommand, LeaderCore, LeaderEvent, LeaderSettings, MoveOutcome,
    PlanAssumption, PlanPreview, PlanRejection, PreviewRequest, RebalanceOrder, RebalancingMode, SizeReports,
};
use shardloom_sharding::protocol::messages::{FromLeader, ShardEpoch, ToLeader};
use shardloom_sharding::protocol::node::ChangedShards;
use shardloom_sharding::protocol::timing::{Time, Timing};

const SHARDS: u32 = 24;
const TERM: Term = Term(1);
/// The default settings.
const DEFAULTS: ClusterSettings = ClusterSettings {
    replicas: 3,
    moves_in_flight: 2,
    replica_grace: None,
    threshold_percent: 10,
    cool_down: Duration::from_secs(300),
    rebalancing: RebalancingMode::On,
    flaps: FlapRule::DEFAULT,
};
const PAUSED: ClusterSettings = ClusterSettings { rebalancing: RebalancingMode::Paused, ..DEFAULTS };

fn replica(node: u64) -> Replica {
    Replica { node: NodeId(node), disk: DiskId(node) }
}

fn leader_core() -> LeaderCore {
    let plan = PlanSettings { replicas: 3, threshold_percent: 10, moves_max: None };
    LeaderCore::new(LeaderSettings { timing: Timing::DEFAULT, plan, moves_in_flight: 2 })
}

/// A leader in a cluster that executes all of its commands instantly.
struct InstantCluster {
    core: LeaderCore,
    control: ShardControl,
    nodes: Vec<u64>,
    now: Time,
    epoch: u64,
    /// The number of commits of each shard.
    moved: BTreeMap<ShardId, u32>,
    /// The shards whose moves have started, in order.
    started: Vec<ShardId>,
    /// The number of moves that may still catch up, if it is limited.
    catch_ups_left: Option<usize>,
    /// The replies that are withheld because of that limit.
    withheld: Vec<LeaderEvent>,
    /// If set, the moves that copy a replica, with their owners. They wait for `finish_copy`.
    copies: Option<VecDeque<(NodeId, ShardEpoch)>>,
}

impl InstantCluster {
    /// Creates a cluster in which nodes 1 to 4 share all replicas and ownership evenly.
    fn new(settings: ClusterSettings) -> InstantCluster {
        InstantCluster::with_shards(SHARDS, settings)
    }

    fn with_shards(shards: u32, settings: ClusterSettings) -> InstantCluster {
        let mut cluster = InstantCluster {
            core: leader_core(),
            control: ShardControl::new(shards),
            nodes: Vec::new(),
            now: Time(1_000_000_000),
            epoch: 1,
            moved: BTreeMap::new(),
            started: Vec::new(),
            catch_ups_left: None,
            withheld: Vec::new(),
            copies: None,
        };
        cluster.set_members(&[1, 2, 3, 4]);
        let election = LeaderEvent::Elected { term: TERM, at: cluster.now };
        cluster.step(election);
        cluster.step(LeaderEvent::Settings(settings));
        cluster.settle();
        assert!(
            cluster.control.committed().shards().all(|shard| cluster
                .control
                .committed()
                .owner(shard)
                .is_some())
        );
        cluster.moved.clear();
        cluster
    }

    fn set_members(&mut self, nodes: &[u64]) {
        self.set_members_with(nodes, &[]);
    }

    /// Sets the members. All are live, except as given in `overrides`.
    fn set_members_with(&mut self, nodes: &[u64], overrides: &[(u64, MemberStatus)]) {
        self.nodes = nodes.to_vec();
        let status =
            |node: u64| overrides.iter().find(|(other, _)| *other == node).map(|(_, status)| *status);
        let member = |node: &u64| Member {
            replica: replica(*node),
            capacity: 100,
            zone: Zone(0),
            status: status(*node).unwrap_or(MemberStatus::Live),
        };
        let members = nodes.iter().map(member).collect();
        self.step(LeaderEvent::Members(members));
    }

    fn set_weights(&mut self, weight: impl Fn(u32) -> u32) {
        let shards = self.control.committed().shard_count();
        self.step(LeaderEvent::Weights((0..shards).map(weight).collect()));
    }

    fn step(&mut self, event: LeaderEvent) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            let mut commands = Vec::new();
            self.core.step(self.now, &self.control, event, &mut commands);
            for command in commands {
                self.execute(command, &mut events);
            }
        }
    }

    fn execute(&mut self, command: LeaderCommand, events: &mut Vec<LeaderEvent>) {
        match command {
            LeaderCommand::Send { to, message: FromLeader::Learn { mut shards } } => {
                self.started.extend(shards.iter().map(|(shard_epoch, _)| shard_epoch.shard));
                if let Some(copies) = &mut self.copies {
                    let map = self.control.committed();
                    let new_copies = shards.extract_if(.., |(shard_epoch, learners)| {
                        let is_held = |learner| map.replicas(shard_epoch.shard).any(|held| held == learner);
                        !learners.replicas.iter().copied().all(is_held)
                    });
                    for (shard_epoch, _) in new_copies {
                        if !copies.contains(&(to, shard_epoch)) {
                            copies.push_back((to, shard_epoch));
                        }
                    }
                }
                let is_allowed = self.catch_ups_left != Some(0);
                self.catch_ups_left = self.catch_ups_left.map(|left| left.saturating_sub(shards.len()));
                let shards = shards.into_iter().map(|(shard_epoch, _)| shard_epoch).collect();
                let reply = LeaderEvent::Message { from: to, message: ToLeader::CaughtUp { shards } };
                if is_allowed { events.push(reply) } else { self.withheld.push(reply) }
            }
            LeaderCommand::Send { to, message: FromLeader::Hold { shards } } => {
                events.push(LeaderEvent::Message { from: to, message: ToLeader::Held { shards } });
            }
            LeaderCommand::Propose { write_id, changes } => {
                self.commit(&changes);
                events.push(LeaderEvent::Written { write_id });
                let shards = changes.iter().map(|change| change.shard).collect();
                events.push(LeaderEvent::Applied { changed: ChangedShards::Shards(shards) });
            }
            _ => {}
        }
    }

    /// Sets the number of further moves that may catch up, and delivers the withheld replies.
    fn allow_catch_ups(&mut self, count: Option<usize>) {
        self.catch_ups_left = count;
        std::mem::take(&mut self.withheld).into_iter().for_each(|reply| self.step(reply));
    }

    /// Reports that the oldest copy has caught up.
    fn finish_copy(&mut self) {
        if let Some((from, shard_epoch)) = self.copies.as_mut().and_then(VecDeque::pop_front) {
            self.step(LeaderEvent::Message {
                from,
                message: ToLeader::CaughtUp { shards: vec![shard_epoch] },
            });
        }
    }

    fn commit(&mut self, changes: &[Change]) {
        self.epoch += 1;
        self.control.apply_propose(self.epoch, changes);
        let shards: Vec<ShardId> = changes.iter().map(|change| change.shard).collect();
        self.control.apply_commit(TERM, TERM, Epoch(self.epoch), &shards);
        shards.iter().for_each(|shard| *self.moved.entry(*shard).or_default() += 1);
    }

    /// Advances time by a quarter of a second, in which all nodes except `dead` renew their leases.
    fn advance(&mut self, dead: &[u64]) {
        self.now = self.now + Timing::DEFAULT.renew_every;
        for node in self.nodes.clone().into_iter().filter(|node| !dead.contains(node)) {
            let message = ToLeader::Renew { boot: Boot(1), disk: DiskId(node), number: self.now.0 };
            self.step(LeaderEvent::Message { from: NodeId(node), message });
        }
        self.step(LeaderEvent::Tick);
    }

    /// Advances time until all moves have finished.
    fn settle(&mut self) {
        (0..self.control.committed().shard_count().min(240) * 4).for_each(|_| self.advance(&[]));
    }

    fn wait(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.advance(&[]);
        }
    }

    fn preview(&mut self, request: &PreviewRequest) -> PlanPreview {
        self.core.preview(self.now, &self.control, request).unwrap()
    }

    fn rebalance(&mut self, order: RebalanceOrder) -> Result<u32, PlanRejection> {
        let accepted_plan = self.core.rebalance(self.now, &self.control, order)?;
        self.step(LeaderEvent::Tick);
        Ok(accepted_plan.moves)
    }

    /// Returns the owner and replicas of each shard.
    fn map(&self) -> Vec<(NodeId, BTreeSet<NodeId>)> {
        let map = self.control.committed();
        let replica_nodes = |shard| map.replicas(shard).map(|replica| replica.node).collect();
        map.shards().map(|shard| (map.owner(shard).unwrap(), replica_nodes(shard))).collect()
    }
}

/// Returns the map that results from a plan.
fn apply_plan(
    mut map: Vec<(NodeId, BTreeSet<NodeId>)>,
    plan: &PlanPreview,
) -> Vec<(NodeId, BTreeSet<NodeId>)> {
    for planned_move in &plan.moves {
        let (owner, replica_nodes) = &mut map[planned_move.shard.index()];
        assert_eq!(planned_move.from, Some(*owner));
        *owner = planned_move.to;
        replica_nodes.retain(|node| !planned_move.loses.contains(node));
        replica_nodes.extend(planned_move.gains.iter().copied());
    }
    map
}

#[test]
fn executed_plan_matches_preview() {
    let mut cluster = InstantCluster::new(PAUSED);
    cluster.set_members(&[1, 2, 3, 4, 5]);
    cluster.settle();
    assert_eq!(cluster.moved.len(), 0, "levelling is paused");
    let before = cluster.map();
    let plan = cluster.preview(&PreviewRequest::default());
    assert!(
        plan.moves.iter().any(|planned_move| planned_move.reason == Reason::Newcomer(NodeId(5))),
        "{:?}",
        plan.moves
    );
    assert_eq!((plan.rebalancing, plan.assumption, plan.in_progress), (RebalancingMode::Paused, None, 0));
    cluster.settle();
    assert_eq!(cluster.preview(&PreviewRequest::default()).id, plan.id, "the same map has the same plan");
    assert_eq!(cluster.map(), before);

    assert_eq!(cluster.rebalance(RebalanceOrder::Plan(plan.id)), Ok(plan.moves.len() as u32));
    cluster.settle();
    assert_eq!(cluster.map(), apply_plan(before, &plan));
    assert!(cluster.moved.values().all(|moves| *moves == 1), "{:?}", cluster.moved);
    let node_five = plan.nodes.iter().find(|forecast| forecast.node == NodeId(5)).unwrap();
    assert!(node_five.before.held == 0 && (13..=15).contains(&node_five.after.held), "{node_five:?}");
    assert!(cluster.preview(&PreviewRequest::default()).moves.is_empty(), "the plan after a plan is empty");
}

#[test]
fn stale_or_unknown_plan_is_rejected() {
    let mut cluster = InstantCluster::new(PAUSED);
    cluster.set_members(&[1, 2, 3, 4, 5]);
    let plan = cluster.preview(&PreviewRequest::default());
    // Any other change to the map invalidates the plan, whether or not the plan lists that shard.
    let change = Change {
        shard: ShardId(3),
        base: cluster.control.committed().epoch(ShardId(3)),
        owner: cluster.control.committed().owner(ShardId(3)).unwrap(),
        replicas: cluster.control.committed().replicas(ShardId(3)).collect(),
    };
    cluster.commit(&[change]);
    let before = cluster.map();
    assert_eq!(cluster.rebalance(RebalanceOrder::Plan(plan.id)), Err(PlanRejection::MapChanged(plan.id)));
    cluster.settle();
    assert_eq!(cluster.map(), before);

    let mut other_cluster = InstantCluster::new(PAUSED);
    assert_eq!(
        other_cluster.rebalance(RebalanceOrder::Plan(plan.id)),
        Err(PlanRejection::UnknownPlan(plan.id))
    );
    let rejection = leader_core().rebalance(Time(1), &cluster.control, RebalanceOrder::Now);
    assert_eq!(rejection, Err(PlanRejection::NotLeader));
}

#[test]
fn moves_to_ineligible_node_are_dropped() {
    for status in [MemberStatus::Draining, MemberStatus::Quarantined] {
        let mut cluster = InstantCluster::new(PAUSED);
        cluster.set_members(&[1, 2, 3, 4, 5]);
        cluster.settle();
        let plan = cluster.preview(&PreviewRequest::default());
        cluster.set_members_with(&[1, 2, 3, 4, 5], &[(5, status)]);
        assert_eq!(
            cluster.rebalance(RebalanceOrder::Plan(plan.id)),
            Err(PlanRejection::MapChanged(plan.id)),
            "{status:?}"
        );

        // The node is eligible when the plan is accepted, but becomes ineligible before the moves start.
        cluster.set_members(&[1, 2, 3, 4, 5]);
        assert_eq!(
            cluster.core.rebalance(cluster.now, &cluster.control, RebalanceOrder::Plan(plan.id)).unwrap().id,
            plan.id
        );
        cluster.set_members_with(&[1, 2, 3, 4, 5], &[(5, status)]);
        cluster.settle();
        let assigned_count = cluster
            .map()
            .iter()
            .filter(|(owner, holders)| *owner == NodeId(5) || holders.contains(&NodeId(5)))
            .count();
        assert_eq!(assigned_count, 0, "{status:?}");
    }
}

#[test]
fn hypothetical_plan_cannot_be_executed() {
    let mut cluster = InstantCluster::new(DEFAULTS);
    let grow_preview = cluster.preview(&PreviewRequest { with_nodes: 2, ..PreviewRequest::default() });
    let new_nodes: Vec<_> =
        grow_preview.nodes.iter().filter(|forecast| forecast.simulated.is_some()).collect();
    assert_eq!(new_nodes.iter().map(|forecast| forecast.simulated).collect::<Vec<_>>(), [Some(1), Some(2)]);
    assert!(
        new_nodes.iter().all(|forecast| forecast.before.held == 0 && forecast.after.held >= SHARDS / 3),
        "{new_nodes:?}"
    );
    let shrink_preview =
        cluster.preview(&PreviewRequest { without: vec![NodeId(2)], ..PreviewRequest::default() });
    let mut from_node_2 =
        shrink_preview.moves.iter().filter(|planned_move| planned_move.loses.contains(&NodeId(2)));
    assert!(
        from_node_2.all(|planned_move| planned_move.reason == Reason::NodeDrains(NodeId(2))),
        "{:?}",
        shrink_preview.moves
    );
    let node_two = shrink_preview.nodes.iter().find(|forecast| forecast.node == NodeId(2)).unwrap();
    assert!(node_two.before.owned > 0 && node_two.after.held == 0, "{node_two:?}");
    let weights = (0..SHARDS).map(|shard| 1 + 50 * u32::from(shard < 4)).collect();
    let weighted_preview =
        cluster.preview(&PreviewRequest { weights: Some(weights), ..PreviewRequest::default() });
    for (plan, assumption) in [
        (grow_preview, PlanAssumption::MoreNodes),
        (shrink_preview, PlanAssumption::FewerNodes),
        (weighted_preview, PlanAssumption::OtherWeights),
    ] {
        let rejection = Err(PlanRejection::Hypothetical(plan.id, assumption));
        assert_eq!(cluster.rebalance(RebalanceOrder::Plan(plan.id)), rejection);
    }
    cluster.settle();
    assert_eq!(cluster.moved.len(), 0);
    let mut rejection =
        |request: PreviewRequest| cluster.core.preview(cluster.now, &cluster.control, &request).unwrap_err();
    let removed_nodes = vec![NodeId(9)];
    assert_eq!(
        rejection(PreviewRequest { without: removed_nodes, ..PreviewRequest::default() }),
        PlanRejection::UnknownNode(NodeId(9))
    );
    assert_eq!(
        rejection(PreviewRequest { with_nodes: 65, ..PreviewRequest::default() }),
        PlanRejection::TooManyNodes
    );
    assert_eq!(
        rejection(PreviewRequest { weights: Some(vec![1]), ..PreviewRequest::default() }),
        PlanRejection::WrongWeights
    );
}

#[test]
fn paused_rebalancing_still_fails_over() {
    let mut cluster = InstantCluster::new(PAUSED);
    cluster.set_members(&[1, 2, 3, 4, 5]);
    let owned_by_3 = cluster.map().iter().filter(|(owner, _)| *owner == NodeId(3)).count();
    (0..40).for_each(|_| cluster.advance(&[3]));
    let map = cluster.map();
    assert!(map.iter().all(|(owner, _)| *owner != NodeId(3)), "{map:?}");
    assert_eq!(cluster.moved.len(), owned_by_3);
    // The node comes back, but owns nothing until rebalancing resumes.
    cluster.settle();
    assert_eq!(cluster.moved.len(), owned_by_3);
    cluster.step(LeaderEvent::Settings(DEFAULTS));
    cluster.settle();
    let map = cluster.map();
    for node in [3, 5] {
        assert!(map.iter().any(|(owner, _)| *owner == NodeId(node)), "node {node} owns nothing: {map:?}");
    }
}

#[test]
fn two_replicas_shrink_after_timeout() {
    let mut cluster = InstantCluster::new(DEFAULTS);
    cluster.set_members_with(&[1, 2, 3, 4], &[(3, MemberStatus::Draining), (4, MemberStatus::Draining)]);
    cluster.settle();
    cluster.set_members(&[1, 2]);
    let both_nodes = BTreeSet::from([NodeId(1), NodeId(2)]);
    assert!(cluster.map().iter().all(|(_, held)| *held == both_nodes), "{:?}", cluster.map());

    let down_since = cluster.now;
    while cluster.now.since(down_since) < Timing::DEFAULT.shrink_after {
        assert!(cluster.map().iter().all(|(_, held)| *held == both_nodes), "a restart moves no data");
        cluster.advance(&[2]);
    }
    (0..40).for_each(|_| cluster.advance(&[2]));
    let single_node_placement = (NodeId(1), BTreeSet::from([NodeId(1)]));
    assert!(cluster.map().iter().all(|shard| *shard == single_node_placement), "{:?}", cluster.map());
    cluster.settle();
    assert!(cluster.map().iter().all(|(_, held)| *held == both_nodes), "{:?}", cluster.map());
}

#[test]
fn manual_rebalance_ignores_cooldown() {
    let mut cluster = InstantCluster::new(DEFAULTS);
    let owner =
        |cluster: &InstantCluster, shard: u32| cluster.control.committed().owner(ShardId(shard)).unwrap();
    let first = owner(&cluster, 0);
    let colocated_shards: Vec<u32> = (0..SHARDS).filter(|shard| owner(&cluster, *shard) == first).collect();
    cluster.set_weights(|shard| 1 + 100 * u32::from(colocated_shards.contains(&shard)));
    cluster.settle();
    let moved_first: BTreeSet<ShardId> = cluster.moved.keys().copied().collect();
    assert!(moved_first.len() > 2 && cluster.moved.values().all(|moves| *moves == 1), "{:?}", cluster.moved);

    // Other shards are heavy now, but only shards that have not just moved may move.
    cluster.set_weights(|shard| 1 + 100 * u32::from(moved_first.contains(&ShardId(shard))));
    let plan = cluster.preview(&PreviewRequest::default());
    assert!(
        plan.cooling_down > 0
            && plan.moves.iter().all(|planned_move| !moved_first.contains(&planned_move.shard)),
        "{plan:?}"
    );
    cluster.settle();
    assert!(moved_first.iter().all(|shard| cluster.moved[shard] == 1), "{:?}", cluster.moved);
    let mut forced_cluster = InstantCluster {
        moved: BTreeMap::new(),
        started: Vec::new(),
        withheld: Vec::new(),
        copies: None,
        core: cluster.core.clone(),
        control: cluster.control.clone(),
        nodes: cluster.nodes.clone(),
        ..cluster
    };
    assert!(forced_cluster.rebalance(RebalanceOrder::Now).unwrap() > 0);
    forced_cluster.settle();
    assert!(
        forced_cluster.moved.keys().any(|shard| moved_first.contains(shard)),
        "{:?}",
        forced_cluster.moved
    );

    cluster.moved.clear();
    cluster.wait(Duration::from_secs(300));
    assert!(cluster.moved.keys().any(|shard| moved_first.contains(shard)), "{:?}", cluster.moved);
}

#[test]
fn hysteresis_absorbs_small_drift() {
    let mut cluster = InstantCluster::with_shards(240, DEFAULTS);
    let heavy: Vec<bool> = cluster.map().iter().map(|(owner, _)| *owner == NodeId(1)).collect();
    let weight = |shard: usize| if heavy[shard] { 1_600 } else { 1_000 };
    // Node 1 owns 1.4 times its share.
    cluster.set_weights(|shard| weight(shard as usize));
    cluster.settle();
    assert!(!cluster.moved.is_empty());
    let map = cluster.map();
    let owned_by = |node: u64| (0..240).filter(|shard| map[*shard].0 == NodeId(node)).collect::<Vec<usize>>();
    let total_weight: u32 = (0..240).map(weight).sum();
    for node in 1..=4 {
        let share_ratio =
            f64::from(owned_by(node).into_iter().map(weight).sum::<u32>()) * 4.0 / f64::from(total_weight);
        assert!((0.95..=1.05).contains(&share_ratio), "node {node} owns {share_ratio} of its share");
    }

    // All cooldowns expire, and then every shard owned by node 2 gets 5% heavier.
    cluster.moved.clear();
    cluster.wait(Duration::from_secs(300));
    let heavier = owned_by(2);
    cluster.set_weights(|shard| {
        let weight = weight(shard as usize);
        if heavier.contains(&(shard as usize)) { weight * 21 / 20 } else { weight }
    });
    cluster.settle();
    assert_eq!(cluster.moved.len(), 0);
}

#[test]
fn new_node_bypasses_cooldown() {
    let mut cluster = InstantCluster::new(DEFAULTS);
    cluster.set_members(&[1, 2, 3, 4, 5]);
    cluster.settle();
    cluster.set_members(&[1, 2, 3, 4, 5, 6]);
    cluster.settle();
    let held_count = cluster.map().iter().filter(|(_, held_count)| held_count.contains(&NodeId(6))).count();
    assert!(held_count >= SHARDS as usize * 3 / 6 - 1, "node 6 holds {held_count} replicas");
}

#[test]
fn failover_is_counted_as_node_lost() {
    let mut cluster = InstantCluster::new(DEFAULTS);
    let count_owned = |cluster: &InstantCluster| {
        let map = cluster.control.committed();
        map.shards().filter(|shard| map.owner(*shard) == Some(NodeId(1))).count() as u64
    };
    let owned_before = count_owned(&cluster);
    assert!(owned_before > 0);
    (0..16).for_each(|_| cluster.advance(&[1]));
    assert_eq!(count_owned(&cluster), 0);
    let (term, counters) = cluster.core.move_counters().unwrap();
    assert_eq!((term, counters.get(MoveOutcome::Done, "node-lost")), (TERM, owned_before));
}

#[test]
fn new_nodes_replace_missing_replicas_first() {
    for dead in 1..=4 {
        let mut cluster = InstantCluster::new(ClusterSettings { moves_in_flight: 1, ..DEFAULTS });
        (0..100).for_each(|_| cluster.advance(&[dead]));
        let map = cluster.control.committed();
        let degraded_shards: BTreeSet<ShardId> =
            map.shards().filter(|shard| map.replicas(*shard).any(|holder| holder == replica(dead))).collect();
        assert!(!degraded_shards.is_empty(), "without a replacement, the node keeps its replicas");

        cluster.started.clear();
        cluster.set_members(&[1, 2, 3, 4, 5, 6, 7, 8]);
        (0..100).for_each(|_| cluster.advance(&[dead]));
        assert_eq!(cluster.control.committed().replica_count(NodeId(dead)), 0);
        assert!(cluster.map().iter().all(|(_, replicas)| replicas.len() == 3));
        // Each of the three owners starts one move, and a lower priority gets the slots that are left.
        assert!(
            cluster.started[..3].iter().filter(|shard| degraded_shards.contains(shard)).count() >= 2,
            "{:?} of {degraded_shards:?}",
            cluster.started
        );
    }
}

#[test]
fn earlier_join_does_not_shorten_replica_grace() {
    let mut cluster = InstantCluster::new(DEFAULTS);
    cluster.set_members(&[1, 2, 3, 4, 5]);
    cluster.settle();
    let held_count = cluster.control.committed().replica_count(NodeId(4));
    (0..100).for_each(|_| cluster.advance(&[4]));
    assert_eq!(cluster.control.committed().replica_count(NodeId(4)), held_count);
}

#[test]
fn new_weigher_ends_cooldowns() {
    let mut cluster = InstantCluster::new(DEFAULTS);
    let map = cluster.map();
    cluster.set_weights(|shard| 1 + 100 * u32::from(map[shard as usize].0 == NodeId(1)));
    cluster.settle();
    cluster.set_weights(|_| 1);
    assert!(cluster.preview(&PreviewRequest::default()).cooling_down > 0);
    cluster.step(LeaderEvent::WeigherChanged);
    cluster.set_weights(|_| 1);
    assert_eq!(cluster.preview(&PreviewRequest::default()).cooling_down, 0);
    cluster.advance(&[]);
    cluster.advance(&[]);
    assert_eq!([1, 2, 3, 4].map(|node| cluster.control.committed().owned(NodeId(node))), [SHARDS / 4; 4]);
}

#[test]
fn small_shards_move_in_few_proposals() {
    let mut cluster = InstantCluster::with_shards(10_000, ClusterSettings { moves_in_flight: 8, ..DEFAULTS });
    cluster.step(LeaderEvent::Sizes(vec![Some(100); 10_000]));
    let first_epoch = cluster.epoch;
    cluster.set_members(&[1, 2, 3, 4, 5]);
    cluster.settle();
    assert!(cluster.moved.len() > 5_000, "{} shards moved", cluster.moved.len());
    assert!(cluster.epoch - first_epoch < 50, "{} proposals", cluster.epoch - first_epoch);
}

#[test]
fn new_leader_keeps_placement_by_size() {
    let mut cluster = InstantCluster::with_shards(240, DEFAULTS);
    let is_large = |(_, replicas): &(NodeId, BTreeSet<NodeId>)| !replicas.contains(&NodeId(1));
    let sizes: Vec<Option<u64>> =
        cluster.map().iter().map(|row| Some(u64::from(is_large(row)) << 30)).collect();
    cluster.step(LeaderEvent::Sizes(sizes.clone()));
    cluster.settle();
    assert!(!cluster.moved.is_empty(), "node 1 takes over large shards");

    cluster.moved.clear();
    cluster.core = leader_core().with_size_reports(SizeReports::Expected);
    cluster.set_members(&[1, 2, 3, 4]);
    cluster.step(LeaderEvent::Elected { term: TERM, at: cluster.now });
    cluster.wait(Duration::from_secs(10));
    assert!(!cluster.core.has_sizes());
    cluster.step(LeaderEvent::Sizes(sizes));
    cluster.settle();
    assert!(cluster.core.has_sizes() && cluster.moved.is_empty(), "{:?}", cluster.moved);
}

#[test]
fn interrupted_plans_leave_few_replica_sets() {
    let mut cluster = InstantCluster::with_shards(2_000, DEFAULTS);
    cluster.catch_ups_left = Some(0);
    for nodes in 5..=30 {
        cluster.set_members(&(1..=nodes).collect::<Vec<u64>>());
        cluster.allow_catch_ups(Some(100));
        cluster.advance(&[]);
    }
    cluster.allow_catch_ups(None);
    cluster.settle();
    let sets: BTreeSet<BTreeSet<NodeId>> = cluster.map().into_iter().map(|(_, replicas)| replicas).collect();
    assert!(sets.len() <= 2 * SETS_PER_NODE * 30, "{} sets", sets.len());
}

#[test]
fn slow_copies_at_most_double_handovers() {
    let member = |(node, capacity, zone)| Member {
        replica: replica(node),
        capacity,
        zone: Zone(zone),
        status: MemberStatus::Live,
    };
    let members = [(1, 100, 0), (2, 100, 1), (3, 100, 2), (4, 100, 0), (5, 200, 1)].map(member);
    for (shards, moves_in_flight) in [(32, 8), (32, 2), (256, 8)] {
        let mut cluster =
            InstantCluster::with_shards(shards, ClusterSettings { moves_in_flight, ..DEFAULTS });
        cluster.step(LeaderEvent::Members(members[..3].to_vec()));
        cluster.step(LeaderEvent::Sizes(vec![Some(2 << 20); shards as usize]));
        cluster.settle();
        cluster.moved.clear();
        cluster.copies = Some(VecDeque::new());
        for count in [4, 5] {
            cluster.nodes = (1..=count as u64).collect();
            cluster.step(LeaderEvent::Members(members[..count].to_vec()));
            cluster.advance(&[]);
        }
        let mut handovers = 0;
        for _ in 0..4 * shards {
            let before = cluster.map();
            cluster.finish_copy();
            cluster.wait(Duration::from_millis(500));
            handovers += before.iter().zip(cluster.map()).filter(|(old, new)| old.0 != new.0).count();
        }
        let owned = [1, 2, 3, 4, 5].map(|node| cluster.control.committed().owned(NodeId(node)));
        let needed = (owned[3] + owned[4]) as usize;
        assert!(
            needed * 5 >= shards as usize * 2 && handovers <= 2 * needed,
            "{handovers} handovers for {owned:?}"
        );
    }
}
