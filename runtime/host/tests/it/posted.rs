//! `posted`: messages are part of the call's transaction.

use shardloom_host::{Failure, Limits};
use shardloom_host::{RecipientError, Recipients};
use shardloom_objects::messages::{SentMessage, StagedMessage, decode};

use crate::fixture::{Fixture, relaxed_limits};
use crate::state::TestState;

#[tokio::test]
async fn messages_are_staged_in_order() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("posted").await;
    assert_eq!(state.call_ok(&mut instance, "a", "chain", "b 300").await, "300");
    let messages: Vec<(u32, SentMessage)> = state
        .rows()
        .iter()
        .filter_map(|(row, value)| Some((StagedMessage::from_row(row)?.number, decode(value).unwrap())))
        .collect();
    assert_eq!(messages.len(), 300);
    for (index, (number, messages)) in messages.iter().enumerate() {
        assert_eq!((*number as usize, &*messages.body), (index, (index + 1).to_string().as_bytes()));
        assert_eq!((&*messages.from, &*messages.to, &*messages.method), ("a", "b", "note"));
    }
}

#[tokio::test]
async fn invalid_messages_are_rejected() {
    let recipients = Recipients::new(|name| match name {
        "tested" => Ok(7),
        _ => Err(RecipientError::NotDeployed(format!("workload {name:?} not found"))),
    });
    let (fixture, state) = (Fixture { recipients, ..Fixture::new() }, TestState::default());
    let limits = Limits { value_bytes: 10, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("posted", limits).await;
    let long_key_input = format!("- {} add 1", "k".repeat(513));
    for (send, message) in [
        ("- b\0 add 1", "zero byte"),
        (&*long_key_input, "at most 512"),
        ("- b add 12345678901", "value_bytes"),
    ] {
        let failure = state.call_err(&mut instance, "a", "send", send).await;
        assert!(
            matches!(&failure, Failure::Invalid(actual) if actual.contains(message)),
            "{send}: {failure:?}"
        );
    }
    let failure = state.call_err(&mut instance, "a", "send", "other b add 1").await;
    assert!(matches!(&failure, Failure::NotFound(actual) if actual.contains("other")), "{failure:?}");
    assert_eq!(state.rows(), []);
    assert_eq!(state.call_ok(&mut instance, "a", "send", "- b add 1").await, "sent");
    assert_eq!(decode::<SentMessage>(&state.rows()[0].1).unwrap().known, 7);
}
