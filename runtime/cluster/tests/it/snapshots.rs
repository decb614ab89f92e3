//! Replicas that lack what the logs have given up.

use std::time::{Duration, Instant};

use shardloom_cluster::shards::state::{Earlier, ScanLimit, StateError, StateOptions};
use shardloom_control::Setting;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::timing::Timing;

use crate::world::{WORKLOAD, World, reply_of, until, until_some};

const SHARDS: u32 = 6;
const ALL: ScanLimit = ScanLimit { rows: 10_000, bytes: usize::MAX };

/// Flushes early, so that logs are short.
pub(crate) fn eager() -> StateOptions {
    StateOptions { flush_bytes: 4 << 10, flush_every: Duration::from_millis(100), ..StateOptions::default() }
}

/// Writes more to every shard than its log keeps.
async fn fill(world: &World, round: u32) {
    for number in 0..120_u32 {
        for shard in 0..SHARDS {
            let value = format!("{round} {number} {}", "x".repeat(600));
            let request = u128::from(round * 1_000_000 + number * 100 + shard);
            let changes = [(&*format!("key {number}"), Some(&*value))];
            world.write(ShardId(shard), request, &changes).await;
        }
    }
}

async fn check(world: &World, round: u32) {
    for shard in 0..SHARDS {
        let last = u128::from(round * 1_000_000 + 119 * 100 + shard);
        // Shards may still be moving, also while they are read.
        let read = || {
            let (_, state) = world.served(ShardId(shard))?;
            let bytes = state.bytes(WORKLOAD);
            match (state.scan(WORKLOAD, b"", None, ALL), state.earlier(last)) {
                (Err(StateError::NotServed), _) | (_, Err(StateError::NotServed)) => None,
                (rows, earlier) => Some((bytes, rows.unwrap(), earlier.unwrap())),
            }
        };
        let (counted, rows, earlier) = until_some("the shard is read", read).await;
        assert_eq!(rows.len(), 120, "shard {shard}");
        let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert_eq!(counted, bytes as u64);
        assert!(rows.iter().all(|(_, value)| value.starts_with(format!("{round} ").as_bytes())));
        let done = format!("done {last}");
        assert!(matches!(&earlier, Earlier::Replied(_, reply) if *reply == done), "{earlier:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_away_gets_the_state_and_can_own_it() {
    let mut world = World::start_with(3, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&world, 1).await;
    world.kill(1).await;
    fill(&world, 2).await;
    world.restart(1).await;
    world.gather_on(1).await;
    check(&world, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_owner_without_the_log_takes_the_state_from_the_source() {
    let mut world = World::start_with(3, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&world, 1).await;
    world.kill(1).await;
    fill(&world, 2).await;
    // The other two are gone before it can have caught up; one of them comes back.
    world.restart(1).await;
    world.kill(0).await;
    world.wait_until_served().await;
    check(&world, 2).await;
    fill(&world, 3).await;
    check(&world, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_state_is_damaged_starts_anew_and_gets_it_from_its_peers() {
    let timing = Timing { replica_grace: Duration::from_millis(300), ..Timing::DEFAULT };
    let mut world = World::start_with(3, SHARDS, timing, eager()).await;
    fill(&world, 1).await;
    for damage in 0..2 {
        world.kill(2).await;
        let dir = world.data(2).join("state.db");
        match damage {
            0 => std::fs::remove_dir_all(&dir).unwrap(),
            _ => {
                let file = dir.join("db");
                let mut bytes = std::fs::read(&file).unwrap();
                let whole = bytes.len();
                bytes[whole / 4..whole / 2].fill(0x5a);
                std::fs::write(&file, bytes).unwrap();
            }
        }
        world.restart(2).await;
        world.wait_until_whole().await;
    }
    world.gather_on(2).await;
    check(&world, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newcomer_gets_replicas_with_all_their_state_and_others_give_theirs_up() {
    let mut world = World::start_with(3, SHARDS, Timing::DEFAULT, eager()).await;
    fill(&world, 1).await;
    world.grow().await;
    until("the newcomer has its share", || {
        world.replicas_on(3) >= 4 && (0..3).all(|node| world.replicas_on(node) < SHARDS as usize)
    })
    .await;
    fill(&world, 2).await;
    world.wait_until_whole().await;
    check(&world, 2).await;
    // Every node knows its disk again, with what it has given up and what it has got.
    for node in 0..4 {
        world.kill(node).await;
    }
    world.restart_all().await;
    world.wait_until_served().await;
    check(&world, 2).await;
    for node in 0..4 {
        let aside = world.data(node).join("state.db.damaged-1");
        assert!(!aside.exists(), "node {node} took its state for damaged");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_state_comes_in_parts_while_it_is_written_to() {
    const SHARD: ShardId = ShardId(0);
    let mut world = World::start_with(3, 1, Timing::DEFAULT, eager()).await;
    let value = "v".repeat(50_000);
    write_to(&world, 0, &value).await;
    let away = (0..3).find(|node| world.served(SHARD).is_some_and(|(owner, _)| owner != *node)).unwrap();
    world.kill(away).await;
    for number in 1..200 {
        write_to(&world, number, &value).await;
    }
    world.restart(away).await;
    for number in 200..600 {
        write_to(&world, number, &value).await;
    }
    world.gather_on(away).await;
    let (_, state) = world.served(SHARD).unwrap();
    for key in 0..200_u32 {
        let found = state.get(WORKLOAD, format!("key {key:03}").as_bytes()).unwrap().unwrap();
        assert!(found.starts_with(format!("{} ", key + 400).as_bytes()), "key {key}");
    }
    assert_eq!(state.scan(WORKLOAD, b"", None, ALL).unwrap().len(), 200);
}

async fn write_to(world: &World, number: u32, value: &str) {
    let (key, value) = (format!("key {:03}", number % 200), format!("{number} {value}"));
    world.write(ShardId(0), u128::from(number), &[(&key, Some(&value))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_does_not_grow_without_bound_while_a_replica_is_made_slowly() {
    const KEPT_BYTES: u64 = 4 << 20;
    const KEYS: u32 = 200;
    let options = StateOptions { log_kept_bytes: KEPT_BYTES, log_kept_for_copy_bytes: KEPT_BYTES, ..eager() };
    let mut world = World::start_with(2, 1, Timing::DEFAULT, options).await;
    let value = "x".repeat(40 << 10);
    let write = async |world: &World, number: u32| {
        let changes = [(&*format!("key {}", number % KEYS), Some(&*value))];
        world.write(ShardId(0), u128::from(number), &changes).await;
    };
    for number in 0..KEYS {
        write(&world, number).await;
    }
    // The eight megabytes go in parts, and each but the first waits for twenty seconds.
    world.set(Setting::MoveRate, 128 << 10).await;
    world.grow().await;
    // Any of them may lead by then.
    let moves = |node: usize| world.handle(node).standing().read().moves.in_flight;
    until("the state is on its way", || (0..3).any(|node| moves(node) > 0)).await;
    let mut most = 0;
    for number in KEYS..2_000 {
        write(&world, number).await;
        most = (0..2).map(|node| world.handle(node).figures().wal.live_bytes).max().unwrap().max(most);
    }
    println!("{most} bytes of logs at most, 80 MB were written");
    assert!(most < 8 * KEPT_BYTES, "{most} bytes");
    world.set(Setting::MoveRate, 32 << 20).await;
    world.wait_until_whole().await;
    world.gather_on(2).await;
    let (_, state) = world.served(ShardId(0)).unwrap();
    assert_eq!(state.scan(WORKLOAD, b"", None, ALL).unwrap().len(), KEYS as usize);
    assert_eq!(reply_of(&state, 1_999).1, "done 1999");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_ends_though_more_is_written_meanwhile_than_the_state_has() {
    let options = StateOptions { log_kept_bytes: 1 << 20, ..eager() };
    let mut world = World::start_with(2, 1, Timing::DEFAULT, options).await;
    let value = "x".repeat(20 << 10);
    for number in 0..200 {
        write_to(&world, number, &value).await;
    }
    // The four megabytes take some six seconds.
    world.set(Setting::MoveRate, 512 << 10).await;
    world.grow().await;
    let writing = async {
        for number in 200.. {
            let began = Instant::now();
            write_to(&world, number, &value).await;
            // On a busy machine a replica hardly catches up with a writer that never rests.
            tokio::time::sleep(began.elapsed()).await;
        }
    };
    tokio::select! {
        () = writing => {}
        () = world.wait_until_whole() => {}
    }
}
