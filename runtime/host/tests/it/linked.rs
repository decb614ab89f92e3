//! `linked`: the host translates the workload names that a guest uses and sees.

use shardloom_host::{Failure, RecipientError, Recipients};

use crate::fixture::Fixture;
use crate::state::TestState;

#[tokio::test]
async fn names_are_translated() {
    let links = [("self", "tested"), ("billing", "billing@sandbox")];
    let recipients = Recipients::new(|name| Err(RecipientError::NotGranted(format!("node got {name}"))))
        .with_links(&links.map(|(name, target)| (name.to_owned(), target.to_owned())).into());
    let (fixture, state) = (Fixture { recipients, ..Fixture::new() }, TestState::default());
    let mut instance = fixture.instance("linked").await;
    assert_eq!(state.call_ok(&mut instance, "a", "who", "").await, "- - self -");
    for (name, expected) in [
        ("billing", "node got billing@sandbox"),
        ("other", "node got other"),
        ("billing@sandbox", "cannot name an environment"),
        ("tested", "is linked as"),
    ] {
        let failure = state.call_err(&mut instance, "a", "send", &format!("{name} b 1")).await;
        assert!(matches!(&failure, Failure::Failed(actual) if actual.contains(expected)), "{failure:?}");
    }
}

#[tokio::test]
async fn reads_pool_zone_and_labels() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("linked").await;
    assert_eq!(state.call_ok(&mut instance, "a", "where", "").await, "eu fra-1 disk=nvme region=eu");
}
