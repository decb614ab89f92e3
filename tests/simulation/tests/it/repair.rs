//! Leader behaviour after an operator accepts the loss of replicas: it recovers from the survivors, but still
//! waits for leases to expire.

use shardloom_sharding::change::Change;
use shardloom_sharding::ids::{Boot, DiskId, Epoch, NodeId, Position, Replica, ShardId, Tail, Term};
use shardloom_sharding::plan::{Member, MemberStatus, PlanSettings, Zone};
use shardloom_sharding::protocol::control::{EmptyShardPolicy, ShardControl};
use shardloom_sharding::protocol::effect::{ShardEffect, StepContext};
use shardloom_sharding::protocol::leader::{LeaderCommand, LeaderCore, LeaderEvent, LeaderSettings};
use shardloom_sharding::protocol::log::LogIndex;
use shardloom_sharding::protocol::messages::{FromLeader, ShardEpoch, ToLeader};
use shardloom_sharding::protocol::node::ChangedShards;
use shardloom_sharding::protocol::record::{Record, StoredShard, StoredState, WriteSeq};
use shardloom_sharding::protocol::rules::AllRules;
use shardloom_sharding::protocol::shard::ShardCore;
use shardloom_sharding::protocol::timing::{Time, Timing};

const SHARD: ShardId = ShardId(0);
const REPAIR: ShardEpoch = ShardEpoch { shard: SHARD, epoch: Epoch(3) };
/// The time at which the repair is applied. It is long after the election, so only leases granted by this
/// leader matter.
const APPLIED: u64 = 60_000;

fn at(ms: u64) -> Time {
    Time(ms * 1_000_000)
}

fn replica(id: u64) -> Replica {
    Replica { node: NodeId(id), disk: DiskId(id) }
}

fn change(base: u64, owner: u64, replicas: &[u64]) -> Change {
    let replicas = replicas.iter().copied().map(replica).collect();
    Change { shard: SHARD, base: Epoch(base), owner: NodeId(owner), replicas }
}

/// A leader and the committed control state. Node 1 owns the shard, nodes 2 and 3 are replicas, and node 4
/// has no copy.
struct Fixture {
    control: ShardControl,
    leader: LeaderCore,
}

impl Fixture {
    fn new() -> Fixture {
        let mut control = ShardControl::new(1);
        control.apply_propose(1, &[change(0, 1, &[1, 2, 3])]);
        control.apply_commit(Term(1), Term(1), Epoch(1), &[SHARD]);
        let plan = PlanSettings { replicas: 3, threshold_percent: 10, moves_max: None };
        let settings = LeaderSettings { timing: Timing::DEFAULT, plan, moves_in_flight: 8 };
        let mut leader = LeaderCore::new(settings);
        let status = MemberStatus::Live;
        let member = |id| Member { replica: replica(id), capacity: 1, zone: Zone(0), status };
        leader.step(at(0), &control, LeaderEvent::Members((1..=4).map(member).collect()), &mut Vec::new());
        let elected_event = LeaderEvent::Elected { term: Term(1), at: at(0) };
        leader.step(at(0), &control, elected_event, &mut Vec::new());
        Fixture { control, leader }
    }

    fn step(&mut self, ms: u64, event: LeaderEvent) -> Vec<LeaderCommand> {
        let mut commands = Vec::new();
        self.leader.step(at(ms), &self.control, event, &mut commands);
        commands
    }

    fn applied(&mut self) -> Vec<LeaderCommand> {
        self.step(APPLIED, LeaderEvent::Applied { changed: ChangedShards::Shards(vec![SHARD]) })
    }

    fn receive(&mut self, ms: u64, from: u64, message: ToLeader) -> Vec<LeaderCommand> {
        self.step(ms, LeaderEvent::Message { from: NodeId(from), message })
    }

    /// Delivers a node's seal acknowledgement with this tail, then advances time until the leader stops
    /// waiting for others.
    fn ack_seal(&mut self, from: u64, position: u64) -> Vec<LeaderCommand> {
        let tails = vec![(REPAIR, Tail { stamp: Epoch(1), position: Position(position) })];
        let (boot, disk) = (Boot(1), DiskId(from));
        let seal = ToLeader::SealAck { boot, disk, number: 1, through: REPAIR.epoch, tails };
        let mut commands = self.receive(APPLIED + 10, from, seal);
        commands.extend(self.step(APPLIED + 600, LeaderEvent::Tick));
        commands
    }
}

/// Returns the recovery source in the first `Recover` message, if there is one.
fn source(commands: &[LeaderCommand]) -> Option<Option<Replica>> {
    commands.iter().find_map(|command| match command {
        LeaderCommand::Send { message: FromLeader::Recover { shards }, .. } => Some(shards[0].1),
        _ => None,
    })
}

fn commits(commands: &[LeaderCommand]) -> bool {
    commands
        .iter()
        .any(|command| matches!(command, LeaderCommand::Commit { epoch, .. } if *epoch == REPAIR.epoch))
}

#[test]
fn normal_proposal_needs_seal_quorum() {
    let mut fixture = Fixture::new();
    fixture.control.apply_propose(3, &[change(1, 3, &[3])]);
    fixture.applied();
    assert_eq!(source(&fixture.ack_seal(3, 7)), None);
}

#[test]
fn repair_recovers_from_sole_survivor() {
    let mut fixture = Fixture::new();
    fixture.control.apply_repair(3, &[change(1, 3, &[3])], EmptyShardPolicy::Reject);
    fixture.applied();
    assert_eq!(source(&fixture.ack_seal(4, 99)), None, "it is no replica");
    assert_eq!(source(&fixture.ack_seal(3, 7)), Some(Some(replica(3))));
}

#[test]
fn returning_replica_counts_toward_quorum() {
    let mut fixture = Fixture::new();
    fixture.control.apply_repair(3, &[change(1, 3, &[3])], EmptyShardPolicy::Reject);
    fixture.applied();
    assert_eq!(source(&fixture.ack_seal(2, 9)), None, "it is not who was named");
    assert_eq!(source(&fixture.ack_seal(3, 7)), Some(Some(replica(2))), "two of three are a quorum");
}

#[test]
fn repair_waits_for_old_lease() {
    let mut fixture = Fixture::new();
    // The owner renews its lease with this leader and is partitioned right afterwards.
    fixture.step(APPLIED - 20, LeaderEvent::QuorumAcked { sent: at(APPLIED - 30) });
    let renew = ToLeader::Renew { boot: Boot(1), disk: DiskId(1), number: 1 };
    fixture.receive(APPLIED - 10, 1, renew);
    fixture.control.apply_repair(3, &[change(1, 3, &[3])], EmptyShardPolicy::Reject);
    fixture.applied();
    assert_eq!(source(&fixture.ack_seal(3, 7)), Some(Some(replica(3))));
    let confirm = ToLeader::Confirm { boot: Boot(1), shards: vec![REPAIR] };
    assert!(!commits(&fixture.receive(APPLIED + 700, 3, confirm)), "its lease may run still");
    assert!(commits(&fixture.step(APPLIED + 5_000, LeaderEvent::Tick)));
}

#[test]
fn fully_lost_shard_restarts_empty() {
    let mut fixture = Fixture::new();
    fixture.control.apply_repair(3, &[change(1, 4, &[4])], EmptyShardPolicy::StartEmpty);
    let mut commands = fixture.applied();
    commands.extend(fixture.step(APPLIED + 600, LeaderEvent::Tick));
    assert_eq!(source(&commands), Some(None));
}

/// Returns whether a node drops its log, which ends at `tail`, when it applies a repair and a later change at
/// once.
fn drops_log(node: u64, tail: Tail) -> bool {
    let mut control = Fixture::new().control;
    control.apply_repair(3, &[change(1, 3, &[3])], EmptyShardPolicy::Reject);
    control.apply_commit(Term(1), Term(1), Epoch(3), &[SHARD]);
    control.apply_propose(5, &[change(3, 3, &[2, 3])]);
    control.apply_commit(Term(1), Term(1), Epoch(5), &[SHARD]);
    let log = LogIndex::starting_after(tail);
    let (applied, state) = (tail.position, StoredState::Intact);
    let stored_shard = StoredShard { shard: SHARD, seal: Epoch(1), log, applied, state };
    let mut shard = ShardCore::restore(stored_shard);
    let (me, timing) = (replica(node), Timing::DEFAULT);
    let cx = StepContext { me, rules: AllRules, now: at(0), seq: WriteSeq(1), timing };
    let mut effects = Vec::new();
    shard.handle_applied(&cx, &control.row(SHARD), &mut effects);
    assert_eq!(shard.replica().seal(), Epoch(5));
    let is_dropped = shard.replica().log().tail() == Tail::default();
    assert_eq!(is_dropped, effects.contains(&ShardEffect::Write(Record::Drop { shard: SHARD })));
    is_dropped
}

#[test]
fn rejoining_replica_drops_stale_log() {
    // Node 2 has stored and applied entries that the survivor never had.
    assert!(drops_log(2, Tail { stamp: Epoch(1), position: Position(13) }));
    assert!(!drops_log(3, Tail { stamp: Epoch(3), position: Position(8) }), "the survivor holds the barrier");
}
