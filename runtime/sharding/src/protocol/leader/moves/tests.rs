//! Tests of planned moves.

use super::*;
use crate::ids::{DiskId, Epoch, Position, Term};
use crate::protocol::leader::LeaderCommand;
use crate::protocol::messages::FromLeader;

const SHARDS: u32 = 6;
const TIMING: Timing = Timing::DEFAULT;

fn replica(node: u64) -> Replica {
    Replica { node: NodeId(node), disk: DiskId(node + 100) }
}

fn change(control: &ShardControl, shard: u32, nodes: [u64; 3]) -> Change {
    let base = control.committed().epoch(ShardId(shard));
    let replicas = nodes.map(replica).into_iter().collect();
    Change { shard: ShardId(shard), base, owner: NodeId(nodes[0]), replicas }
}

fn planned(control: &ShardControl, shard: u32, nodes: [u64; 3]) -> Planned {
    Planned { change: change(control, shard, nodes), reason: Reason::LevelsReplicas }
}

/// Every shard on nodes 1, 2 and 3, owned by 1.
fn control() -> ShardControl {
    let mut control = ShardControl::new(SHARDS);
    let changes: Vec<Change> = (0..SHARDS).map(|shard| change(&control, shard, [1, 2, 3])).collect();
    commit(&mut control, 1, &changes);
    control
}

fn commit(control: &mut ShardControl, epoch: u64, changes: &[Change]) {
    let shards: Vec<ShardId> = changes.iter().map(|change| change.shard).collect();
    control.apply_propose(epoch, changes);
    control.apply_commit(Term(1), Term(1), Epoch(epoch), &shards);
}

fn second(seconds: u64) -> Time {
    Time(0) + Duration::from_secs(seconds)
}

fn at(control: &ShardControl, shard: u32) -> ShardEpoch {
    ShardEpoch { shard: ShardId(shard), epoch: control.committed().epoch(ShardId(shard)) }
}

fn asked(out: &mut Outbox) -> Vec<u32> {
    let mut commands = Vec::new();
    out.flush(&mut commands);
    let mut shards = Vec::new();
    for command in commands {
        if let LeaderCommand::Send { message: FromLeader::Learn { shards: learn }, .. } = command {
            shards.extend(learn.into_iter().map(|(at, _)| at.shard.0));
        }
    }
    shards
}

/// Starts moves that replace node 3 with node 4 on every shard, two at a time per node.
fn begun(control: &ShardControl) -> (Moves, Outbox) {
    let (mut moves, mut out) = (Moves::default(), Outbox::default());
    moves.plan((0..SHARDS).map(|shard| planned(control, shard, [1, 2, 4])).collect());
    moves.fill(second(0), control, 2, &mut out);
    (moves, out)
}

#[test]
fn so_many_shards_learn_at_once_per_node_and_the_next_begins_when_one_has_learnt() {
    let control = control();
    let (mut moves, mut out) = begun(&control);
    assert_eq!(asked(&mut out), [0, 1]);
    assert_eq!(moves.waiting(), 4);
    moves.fill(second(1), &control, 2, &mut out);
    assert_eq!(asked(&mut out), [0; 0], "nothing has changed");
    moves.learnt(second(1), &control, at(&control, 1), &mut out);
    moves.fill(second(1), &control, 2, &mut out);
    assert_eq!(asked(&mut out), [2]);
}

#[test]
fn a_change_that_moves_no_data_waits_for_nobody() {
    let control = control();
    let (mut moves, mut out) = begun(&control);
    asked(&mut out);
    moves.plan(vec![planned(&control, 4, [2, 1, 3]), planned(&control, 5, [1, 2, 4])]);
    moves.fill(second(1), &control, 2, &mut out);
    assert_eq!(asked(&mut out), [4]);
}

#[test]
fn a_move_goes_on_while_its_learners_come_further_and_is_given_up_when_they_do_not() {
    let control = control();
    let (mut moves, mut out) = begun(&control);
    let report = |sent_bytes| LearnProgress { sent_bytes, whole_bytes: 1_000, ..LearnProgress::default() };
    moves.advanced(second(0), at(&control, 1), report(1));
    for minute in 1..10 {
        moves.advanced(second(59 * minute), at(&control, 0), report(minute * 100));
        moves.tick(second(59 * minute), &TIMING, &control, &mut out);
    }
    let left: Vec<_> = moves.status(second(540)).iter().map(|one| (one.shard.0, one.bytes_to_go())).collect();
    assert_eq!(left, [(0, 100)], "the other has come no further");
    assert_eq!(moves.tally().ended().stalled, 1);
    moves.tick(second(59 * 9 + 60), &TIMING, &control, &mut out);
    assert_eq!(moves.tally().ended().stalled, 2);
}

#[test]
fn what_comes_no_further_is_tried_again_at_growing_intervals_and_told_when_that_was_in_vain_twice() {
    let mut control = control();
    let (mut moves, mut out) = (Moves::default(), Outbox::default());
    let want = |moves: &mut Moves, control: &ShardControl| {
        moves.plan(vec![planned(control, 0, [1, 2, 4])]);
    };
    let mut begun = Vec::new();
    for at in 0..900 {
        want(&mut moves, &control);
        moves.tick(second(at), &TIMING, &control, &mut out);
        asked(&mut out);
        moves.fill(second(at), &control, 2, &mut out);
        if asked(&mut out) == [0] {
            begun.push(at);
        }
        let told = moves.setbacks(second(at));
        assert_eq!(told.len(), usize::from(at >= 130), "at {at}");
    }
    // A minute without progress, then pauses of 10, 20, 40 and so on seconds.
    assert_eq!(begun, [0, 70, 150, 250, 390, 610]);
    let told = moves.setbacks(second(900));
    let [one] = &told[..] else { panic!("{told:?}") };
    assert_eq!((one.shard, one.to, one.times), (ShardId(0), NodeId(1), 6));
    assert_eq!((&one.gains[..], one.reason), (&[NodeId(4)][..], Reason::LevelsReplicas));
    // If it is not wanted, or has succeeded, there is no alarm.
    moves.plan(Vec::new());
    assert_eq!(moves.setbacks(second(900)), []);
    want(&mut moves, &control);
    moves.fill(second(1_000), &control, 2, &mut out);
    moves.learnt(second(1_001), &control, at(&control, 0), &mut out);
    moves.held(second(1_001), at(&control, 0));
    let due = moves.due(second(1_001), &TIMING);
    commit(&mut control, 2, &due);
    moves.follow(&control, ShardId(0));
    want(&mut moves, &control);
    assert_eq!(moves.setbacks(second(1_002)), []);
    assert_eq!(moves.tally().of(End::Done, "levels-replicas"), 1);
    assert_eq!(moves.tally().of(End::Stalled, "levels-replicas"), 6);
}

#[test]
fn the_time_left_follows_from_the_rate_so_far() {
    let control = control();
    let (mut moves, _) = begun(&control);
    let report = |sent_bytes, reached| LearnProgress {
        sent_bytes,
        whole_bytes: 1_000,
        reached: Position(reached),
        tail: Position(9),
    };
    let left = |moves: &Moves, now| moves.status(now)[0].left;
    assert_eq!(left(&moves, second(1)), None);
    moves.advanced(second(1), at(&control, 0), report(100, 0));
    moves.advanced(second(5), at(&control, 0), report(500, 0));
    assert_eq!(left(&moves, second(5)), Some(Duration::from_secs(5)));
    // The transfer starts over.
    moves.advanced(second(6), at(&control, 0), report(10, 0));
    assert_eq!(left(&moves, second(6)), None);
}

#[test]
fn moves_to_a_node_that_is_gone_are_given_up_and_others_are_not() {
    let control = control();
    let (mut moves, mut out) = begun(&control);
    moves.plan(vec![planned(&control, 4, [2, 1, 3])]);
    moves.fill(second(0), &control, 2, &mut out);
    moves.prune(|replica| replica.node != NodeId(4));
    assert_eq!(moves.tally().ended().lost, 2);
    assert_eq!(moves.changes().map(|change| change.shard.0).collect::<Vec<_>>(), [4]);
}

#[test]
fn what_is_committed_is_done_and_what_is_overtaken_is_replaced() {
    let mut control = control();
    let (mut moves, mut out) = begun(&control);
    for shard in [0, 1] {
        moves.learnt(second(1), &control, at(&control, shard), &mut out);
        moves.held(second(1), at(&control, shard));
    }
    let due = moves.due(second(1), &TIMING);
    assert_eq!(due.len(), 2);
    assert!(moves.due(second(1), &TIMING).is_empty(), "each is proposed once");
    control.apply_propose(2, &due);
    assert_eq!(moves.follow(&control, ShardId(0)), None);
    assert_eq!(moves.changes().count(), 2, "it is on its way");
    control.apply_commit(Term(1), Term(1), Epoch(2), &[ShardId(0)]);
    assert_eq!(moves.follow(&control, ShardId(0)), Some(Reason::LevelsReplicas));
    assert_eq!(moves.tally().ended().done, 1);
    let other = change(&control, 1, [2, 1, 3]);
    control.apply_propose(3, &[other]);
    moves.follow(&control, ShardId(1));
    assert_eq!((moves.tally().ended().replaced, moves.changes().count()), (1, 0));
}

#[test]
fn a_proposal_that_was_not_written_is_given_up() {
    let control = control();
    let (mut moves, mut out) = begun(&control);
    moves.learnt(second(1), &control, at(&control, 0), &mut out);
    moves.tick(second(2), &TIMING, &control, &mut out);
    assert_eq!(moves.due(second(2), &TIMING).len(), 1, "holding is a courtesy");
    moves.tick(second(2) + TIMING.retry * 2, &TIMING, &control, &mut out);
    assert_eq!(moves.tally().ended().stalled, 1);
}

#[test]
fn queued_move_stalls_only_when_its_sender_does() {
    let control = control();
    let (mut moves, mut out) = begun(&control);
    for now in 1..600 {
        let progress = LearnProgress { sent_bytes: now, whole_bytes: 1_000, ..LearnProgress::default() };
        moves.advanced(second(now), at(&control, 0), progress);
        moves.advanced(second(now), at(&control, 1), LearnProgress::default());
        moves.tick(second(now), &TIMING, &control, &mut out);
    }
    assert_eq!(moves.tally().ended().stalled, 0);
    moves.tick(second(600) + STALLED_AFTER, &TIMING, &control, &mut out);
    assert_eq!(moves.tally().ended().stalled, 2);
}

#[test]
fn missing_replica_is_retried_every_minute() {
    let control = control();
    let (mut moves, mut out) = (Moves::default(), Outbox::default());
    let mut longest = Duration::ZERO;
    for now in (0..1_800).map(second) {
        moves.plan(vec![Planned { reason: Reason::TooFewReplicas, ..planned(&control, 0, [1, 2, 4]) }]);
        moves.tick(now, &TIMING, &control, &mut out);
        moves.fill(now, &control, 2, &mut out);
        longest = moves.setbacks(now).iter().map(|setback| setback.rests).fold(longest, Duration::max);
    }
    assert_eq!(longest, Duration::from_secs(60));
}
