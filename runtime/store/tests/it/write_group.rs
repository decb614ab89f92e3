//! Tests of submissions that share one wake-up of the writer.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use tokio::time::timeout;

use crate::fixtures::{append, content, open};

/// Shorter than the idle writer's own timeout, which would hide a missing wake-up.
const WAKE_TIMEOUT: Duration = Duration::from_secs(15);

/// Submits groups of entries with the given sizes, and waits for each group.
async fn submit_groups(groups: Vec<Vec<usize>>) {
    let dir = tempfile::tempdir().unwrap();
    let (wal, _) = open(dir.path());
    let mut index = 0;
    for sizes in groups {
        let (mut group, mut tickets) = (wal.group(), Vec::new());
        for size in sizes {
            index += 1;
            let submission = group.submit_on_reserve(vec![append(0, index, vec![index as u8; size])]);
            tickets.push(timeout(WAKE_TIMEOUT, submission).await.expect("the queue stays full").unwrap());
        }
        assert_eq!(group.is_empty(), tickets.is_empty());
        drop(group);
        for ticket in tickets {
            timeout(WAKE_TIMEOUT, ticket.durable()).await.expect("the writer still sleeps").unwrap();
        }
    }
    let expected = content(&wal).unwrap();
    assert_eq!(expected.logs.get(&0).map_or(0, |(_, entries)| entries.len() as u64), index);
    drop(wal);
    assert_eq!(content(&open(dir.path()).0).unwrap(), expected);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, max_shrink_iters: 0, ..ProptestConfig::default() })]

    /// The queue holds 16 KiB, so many groups overflow it.
    #[test]
    fn every_group_becomes_durable(groups in vec(vec(1..8_000usize, 0..8), 1..6)) {
        tokio::runtime::Runtime::new().unwrap().block_on(submit_groups(groups));
    }
}
