//! Tests for planned moves.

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

fn planned(control: &ShardControl, shard: u32, nodes: [u64; 3]) -> PlannedChange {
    PlannedChange { change: change(control, shard, nodes), reason: Reason::LevelsReplicas }
}

/// Returns a control state in which every shard is on nodes 1, 2 and 3 and is owned by node 1.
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

fn shard_epoch(control: &ShardControl, shard: u32) -> ShardEpoch {
    ShardEpoch { shard: ShardId(shard), epoch: control.committed().epoch(ShardId(shard)) }
}

fn take_learn_requests(out: &mut LeaderOutbox) -> Vec<u32> {
    let mut commands = Vec::new();
    out.flush(&mut commands);
    let mut shards = Vec::new();
    for command in commands {
        if let LeaderCommand::Send { message: FromLeader::Learn { shards: learn }, .. } = command {
            shards.extend(learn.into_iter().map(|(shard_epoch, _)| shard_epoch.shard.0));
        }
    }
    shards
}

/// Starts moves that replace node 3 with node 4 on every shard, two at a time per node.
fn start_moves(control: &ShardControl) -> (MoveScheduler, LeaderOutbox) {
    let (mut moves, mut out) = (MoveScheduler::default(), LeaderOutbox::default());
    moves.set_queue((0..SHARDS).map(|shard| planned(control, shard, [1, 2, 4])).collect());
    moves.start_queued(second(0), control, 2, |_| None, &mut out);
    (moves, out)
}

#[test]
fn concurrent_moves_are_limited_per_node() {
    let control = control();
    let (mut moves, mut out) = start_moves(&control);
    assert_eq!(take_learn_requests(&mut out), [0, 1]);
    assert_eq!(moves.waiting(), 4);
    moves.start_queued(second(1), &control, 2, |_| None, &mut out);
    assert_eq!(take_learn_requests(&mut out), [0; 0], "nothing has changed");
    moves.handle_caught_up(second(1), shard_epoch(&control, 1), &mut out);
    moves.start_queued(second(1), &control, 2, |_| None, &mut out);
    assert_eq!(take_learn_requests(&mut out), [2]);
}

#[test]
fn move_without_data_is_not_queued() {
    let control = control();
    let (mut moves, mut out) = start_moves(&control);
    take_learn_requests(&mut out);
    moves.set_queue(vec![planned(&control, 4, [2, 1, 3]), planned(&control, 5, [1, 2, 4])]);
    moves.start_queued(second(1), &control, 2, |_| None, &mut out);
    assert_eq!(take_learn_requests(&mut out), [4]);
}

#[test]
fn move_without_progress_is_aborted() {
    let control = control();
    let (mut moves, mut out) = start_moves(&control);
    let report = |sent_bytes| LearnProgress { sent_bytes, total_bytes: 1_000, ..LearnProgress::default() };
    moves.handle_progress(second(0), shard_epoch(&control, 1), report(1));
    for minute in 1..10 {
        moves.handle_progress(second(59 * minute), shard_epoch(&control, 0), report(minute * 100));
        moves.tick(second(59 * minute), &TIMING, &control, &mut out);
    }
    let remaining: Vec<_> =
        moves.status(second(540)).iter().map(|status| (status.shard.0, status.bytes_remaining())).collect();
    assert_eq!(remaining, [(0, 100)], "the other move has made no progress");
    assert_eq!(moves.counters().totals().stalled, 1);
    moves.tick(second(59 * 9 + 60), &TIMING, &control, &mut out);
    assert_eq!(moves.counters().totals().stalled, 2);
}

#[test]
fn stalled_move_backs_off_and_alerts() {
    let mut control = control();
    let (mut moves, mut out) = (MoveScheduler::default(), LeaderOutbox::default());
    let request_move = |moves: &mut MoveScheduler, control: &ShardControl| {
        moves.set_queue(vec![planned(control, 0, [1, 2, 4])]);
    };
    let mut start_times = Vec::new();
    for seconds in 0..900 {
        request_move(&mut moves, &control);
        moves.tick(second(seconds), &TIMING, &control, &mut out);
        take_learn_requests(&mut out);
        moves.start_queued(second(seconds), &control, 2, |_| None, &mut out);
        if take_learn_requests(&mut out) == [0] {
            start_times.push(seconds);
        }
        let reported_moves = moves.stalled_moves(second(seconds));
        assert_eq!(reported_moves.len(), usize::from(seconds >= 130), "at {seconds}");
    }
    // Each attempt stalls for a minute, followed by a backoff of 10, 20, 40 seconds and so on.
    assert_eq!(start_times, [0, 70, 150, 250, 390, 610]);
    let reported_moves = moves.stalled_moves(second(900));
    let [stalled_move] = &reported_moves[..] else { panic!("{reported_moves:?}") };
    assert_eq!((stalled_move.shard, stalled_move.to, stalled_move.stalls), (ShardId(0), NodeId(1), 6));
    assert_eq!((&stalled_move.gains[..], stalled_move.reason), (&[NodeId(4)][..], Reason::LevelsReplicas));
    // A move that is no longer needed, or has succeeded, raises no alarm.
    moves.set_queue(Vec::new());
    assert_eq!(moves.stalled_moves(second(900)), []);
    request_move(&mut moves, &control);
    moves.start_queued(second(1_000), &control, 2, |_| None, &mut out);
    moves.handle_caught_up(second(1_001), shard_epoch(&control, 0), &mut out);
    moves.handle_calls_held(second(1_001), shard_epoch(&control, 0));
    let due = moves.take_due(second(1_001), &TIMING);
    commit(&mut control, 2, &due);
    moves.handle_applied(&control, ShardId(0));
    request_move(&mut moves, &control);
    assert_eq!(moves.stalled_moves(second(1_002)), []);
    assert_eq!(moves.counters().get(MoveOutcome::Done, "levels-replicas"), 1);
    assert_eq!(moves.counters().get(MoveOutcome::Stalled, "levels-replicas"), 6);
}

#[test]
fn time_left_uses_observed_rate() {
    let control = control();
    let (mut moves, _) = start_moves(&control);
    let report = |sent_bytes, reached| LearnProgress {
        sent_bytes,
        total_bytes: 1_000,
        reached: Position(reached),
        tail: Position(9),
    };
    let remaining = |moves: &MoveScheduler, now| moves.status(now)[0].remaining;
    assert_eq!(remaining(&moves, second(1)), None);
    moves.handle_progress(second(1), shard_epoch(&control, 0), report(100, 0));
    moves.handle_progress(second(5), shard_epoch(&control, 0), report(500, 0));
    assert_eq!(remaining(&moves, second(5)), Some(Duration::from_secs(5)));
    // The transfer restarts.
    moves.handle_progress(second(6), shard_epoch(&control, 0), report(10, 0));
    assert_eq!(remaining(&moves, second(6)), None);
}

#[test]
fn only_moves_to_lost_node_abort() {
    let control = control();
    let (mut moves, mut out) = start_moves(&control);
    moves.set_queue(vec![planned(&control, 4, [2, 1, 3])]);
    moves.start_queued(second(0), &control, 2, |_| None, &mut out);
    moves.prune(|replica| replica.node != NodeId(4));
    assert_eq!(moves.counters().totals().lost, 2);
    assert_eq!(moves.changes().map(|change| change.shard.0).collect::<Vec<_>>(), [4]);
}

#[test]
fn committed_and_superseded_moves_end() {
    let mut control = control();
    let (mut moves, mut out) = start_moves(&control);
    for shard in [0, 1] {
        moves.handle_caught_up(second(1), shard_epoch(&control, shard), &mut out);
        moves.handle_calls_held(second(1), shard_epoch(&control, shard));
    }
    let due = moves.take_due(second(1), &TIMING);
    assert_eq!(due.len(), 2);
    assert!(moves.take_due(second(1), &TIMING).is_empty(), "each move is proposed once");
    control.apply_propose(2, &due);
    assert_eq!(moves.handle_applied(&control, ShardId(0)), None);
    assert_eq!(moves.changes().count(), 2, "the proposal is in flight");
    control.apply_commit(Term(1), Term(1), Epoch(2), &[ShardId(0)]);
    assert_eq!(moves.handle_applied(&control, ShardId(0)), Some(Reason::LevelsReplicas));
    assert_eq!(moves.counters().totals().done, 1);
    let other_change = change(&control, 1, [2, 1, 3]);
    control.apply_propose(3, &[other_change]);
    moves.handle_applied(&control, ShardId(1));
    assert_eq!((moves.counters().totals().replaced, moves.changes().count()), (1, 0));
}

#[test]
fn unwritten_proposal_aborts_move() {
    let control = control();
    let (mut moves, mut out) = start_moves(&control);
    moves.handle_caught_up(second(1), shard_epoch(&control, 0), &mut out);
    moves.tick(second(2), &TIMING, &control, &mut out);
    assert_eq!(moves.take_due(second(2), &TIMING).len(), 1, "the hold is best effort");
    moves.tick(second(2) + TIMING.retry * 2, &TIMING, &control, &mut out);
    assert_eq!(moves.counters().totals().stalled, 1);
}

#[test]
fn queued_move_stalls_only_when_its_sender_does() {
    let control = control();
    let (mut moves, mut out) = start_moves(&control);
    for now in 1..600 {
        let progress = LearnProgress { sent_bytes: now, total_bytes: 1_000, ..LearnProgress::default() };
        moves.handle_progress(second(now), shard_epoch(&control, 0), progress);
        moves.handle_progress(second(now), shard_epoch(&control, 1), LearnProgress::default());
        moves.tick(second(now), &TIMING, &control, &mut out);
    }
    assert_eq!(moves.counters().totals().stalled, 0);
    moves.tick(second(600) + STALL_TIMEOUT, &TIMING, &control, &mut out);
    assert_eq!(moves.counters().totals().stalled, 2);
}

#[test]
fn missing_replica_is_retried_every_minute() {
    let control = control();
    let (mut moves, mut out) = (MoveScheduler::default(), LeaderOutbox::default());
    let mut longest = Duration::ZERO;
    for now in (0..1_800).map(second) {
        moves.set_queue(vec![PlannedChange {
            reason: Reason::TooFewReplicas,
            ..planned(&control, 0, [1, 2, 4])
        }]);
        moves.tick(now, &TIMING, &control, &mut out);
        moves.start_queued(now, &control, 2, |_| None, &mut out);
        longest =
            moves.stalled_moves(now).iter().map(|stalled| stalled.retry_in).fold(longest, Duration::max);
    }
    assert_eq!(longest, Duration::from_secs(60));
}

#[test]
fn small_moves_share_a_slot_and_a_proposal() {
    let control = control();
    let (mut moves, mut out) = (MoveScheduler::default(), LeaderOutbox::default());
    moves.set_queue((0..SHARDS).map(|shard| planned(&control, shard, [1, 2, 4])).collect());
    moves.start_queued(second(0), &control, 1, |shard| (shard.0 != 2).then_some(0), &mut out);
    assert_eq!(take_learn_requests(&mut out), [0, 1, 3, 4, 5], "the large shard needs a whole slot");
    let mut catch_up = |shards: &[u32], now: Time| {
        shards.iter().for_each(|shard| moves.handle_caught_up(now, shard_epoch(&control, *shard), &mut out));
        moves.hold_batch(now, &mut out);
        (0..SHARDS).for_each(|shard| moves.handle_calls_held(now, shard_epoch(&control, shard)));
        moves.take_due(now, &TIMING).iter().map(|change| change.shard.0).collect::<Vec<_>>()
    };
    assert_eq!(catch_up(&[0, 1], second(1)), [0; 0]);
    assert_eq!(catch_up(&[3], second(1) + BATCH_WAIT), [0, 1, 3], "stragglers do not delay the others");
    assert_eq!(catch_up(&[4], second(2)), [0; 0]);
    assert_eq!(catch_up(&[5], second(2)), [4, 5]);
}

#[test]
fn shard_that_has_grown_takes_a_whole_slot() {
    let control = control();
    let (mut moves, mut out) = (MoveScheduler::default(), LeaderOutbox::default());
    for shard in [0, 1] {
        moves.set_queue(vec![planned(&control, shard, [1, 2, 4])]);
        moves.start_queued(second(0), &control, 1, |_| Some(0), &mut out);
        let progress = LearnProgress { total_bytes: 1 << 30, ..LearnProgress::default() };
        moves.handle_progress(second(0), shard_epoch(&control, shard), progress);
    }
    assert_eq!(take_learn_requests(&mut out), [0]);
}

#[test]
fn total_progress_includes_queued_and_finished_moves() {
    const SIZE: u64 = 400 << 20;
    let mut control = control();
    let (mut moves, mut out) = (MoveScheduler::default(), LeaderOutbox::default());
    let progress =
        |moves: &MoveScheduler, control: &ShardControl| moves.total_progress(control, |_| Some(SIZE));
    assert_eq!(progress(&moves, &control), None);
    // One copy, two copies, one copy, and a change of owner.
    let nodes = [[1, 2, 4], [1, 4, 5], [1, 2, 4], [2, 1, 3]];
    moves.set_queue((0..).zip(nodes).map(|(shard, nodes)| planned(&control, shard, nodes)).collect());
    moves.start_queued(second(0), &control, 1, |_| Some(SIZE), &mut out);
    moves.tick(second(0), &TIMING, &control, &mut out);
    let start = TotalProgress { bytes_left: 4 * SIZE, shards_left: 4, ..TotalProgress::default() };
    assert_eq!((progress(&moves, &control), start.time_left()), (Some(start), None));

    let half = LearnProgress { sent_bytes: SIZE / 2, total_bytes: SIZE, ..LearnProgress::default() };
    moves.handle_progress(second(5), shard_epoch(&control, 0), half);
    assert_eq!(progress(&moves, &control).unwrap().bytes_copied, SIZE / 2);
    moves.handle_caught_up(second(10), shard_epoch(&control, 0), &mut out);
    let first_change = change(&control, 0, nodes[0]);
    commit(&mut control, 2, &[first_change]);
    moves.handle_applied(&control, ShardId(0));
    moves.tick(second(10), &TIMING, &control, &mut out);
    let after_one = TotalProgress {
        bytes_copied: SIZE,
        bytes_left: 3 * SIZE,
        shards_left: 3,
        bytes_per_second: SIZE / 10,
    };
    assert_eq!(progress(&moves, &control), Some(after_one));
    assert_eq!(after_one.time_left(), Some(Duration::from_secs(30)));

    moves.set_queue(Vec::new());
    moves.supersede(ShardId(3));
    moves.tick(second(20), &TIMING, &control, &mut out);
    moves.set_queue(vec![planned(&control, 5, [1, 2, 4])]);
    assert_eq!(progress(&moves, &control).unwrap().bytes_copied, 0, "a later operation starts from zero");
}

#[test]
fn finished_copies_keep_queued_moves_alive() {
    let control = control();
    let (mut moves, mut out) = start_moves(&control);
    moves.handle_caught_up(second(50), shard_epoch(&control, 0), &mut out);
    moves.tick(second(70), &TIMING, &control, &mut out);
    assert_eq!(moves.counters().totals().stalled, 0);
}

#[test]
fn ineligible_node_gets_copies_but_no_handovers() {
    let control = control();
    let (mut moves, mut out) = (MoveScheduler::default(), LeaderOutbox::default());
    let nodes = [[4, 1, 2], [1, 2, 4], [4, 1, 2], [1, 2, 4]];
    moves.set_queue((0..).zip(nodes).map(|(shard, nodes)| planned(&control, shard, nodes)).collect());
    moves.start_queued(second(0), &control, 2, |_| None, &mut out);
    moves.supersede_handovers_to(NodeId(4));
    moves.start_queued(second(0), &control, 2, |_| None, &mut out);
    assert_eq!(moves.changes().map(|change| change.shard.0).collect::<Vec<_>>(), [1, 3]);
}

#[test]
fn wait_for_calls_is_no_stall_and_frees_its_slot() {
    let control = control();
    let (mut moves, mut out) = start_moves(&control);
    take_learn_requests(&mut out);
    moves.handle_waiting_for_calls(second(0), shard_epoch(&control, 0));
    moves.start_queued(second(0), &control, 2, |_| None, &mut out);
    assert_eq!(take_learn_requests(&mut out), [2]);
    for now in (1..200).map(second) {
        moves.tick(now, &TIMING, &control, &mut out);
        assert!(take_learn_requests(&mut out).contains(&0) && moves.take_due(now, &TIMING).is_empty());
        moves.handle_waiting_for_calls(now, shard_epoch(&control, 0));
    }
    moves.handle_caught_up(second(200), shard_epoch(&control, 0), &mut out);
    moves.handle_calls_held(second(200), shard_epoch(&control, 0));
    assert_eq!(moves.take_due(second(200), &TIMING).len(), 1);
}
