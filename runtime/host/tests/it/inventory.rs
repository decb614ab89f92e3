//! The `inventory` example: multi-item reservations that are confirmed or cancelled exactly once.

use shardloom_host::Failure;

use crate::fixture::Fixture;
use crate::state::TestState;

const KEY: &str = "berlin";

#[tokio::test]
async fn reserve_and_confirm_are_idempotent() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("inventory").await;
    state.call_ok(&mut instance, KEY, "stock", r#"{"item": "cup", "count": 3}"#).await;
    state.call_ok(&mut instance, KEY, "stock", r#"{"item": "tea", "count": 10}"#).await;
    let order = r#"{"order": "o-1", "items": {"tea": 2, "cup": 1}}"#;
    for _ in 0..3 {
        let reserved_json = r#"{"state":"reserved","items":{"cup":1,"tea":2}}"#;
        assert_eq!(state.call_ok(&mut instance, KEY, "reserve", order).await, reserved_json);
        let stock = r#"{"cup":{"free":2,"reserved":1},"tea":{"free":8,"reserved":2}}"#;
        assert_eq!(state.call_ok(&mut instance, KEY, "show", "").await, stock);
    }
    for _ in 0..3 {
        let confirmed_json = r#"{"state":"confirmed","items":{"cup":1,"tea":2}}"#;
        assert_eq!(state.call_ok(&mut instance, KEY, "confirm", r#"{"order": "o-1"}"#).await, confirmed_json);
        assert_eq!(state.call_ok(&mut instance, KEY, "reserve", order).await, confirmed_json);
        assert_eq!(state.call_ok(&mut instance, KEY, "order", r#"{"order": "o-1"}"#).await, confirmed_json);
        let stock = r#"{"cup":{"free":2,"reserved":0},"tea":{"free":8,"reserved":0}}"#;
        assert_eq!(state.call_ok(&mut instance, KEY, "show", "").await, stock);
    }
    let cancel_error = state.call_err(&mut instance, KEY, "cancel", r#"{"order": "o-1"}"#).await;
    assert_eq!(cancel_error, Failure::Conflict("order \"o-1\" is already confirmed".to_owned()));
}

#[tokio::test]
async fn reservation_is_all_or_nothing() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("inventory").await;
    state.call_ok(&mut instance, KEY, "stock", r#"{"item": "cup", "count": 3}"#).await;
    state.call_ok(&mut instance, KEY, "stock", r#"{"item": "tea", "count": 1}"#).await;
    let before = state.rows();
    let order = r#"{"order": "o-1", "items": {"cup": 1, "tea": 2}}"#;
    let failure = state.call_err(&mut instance, KEY, "reserve", order).await;
    assert_eq!(failure, Failure::Conflict("not enough \"tea\": 2 requested, 1 available".to_owned()));
    assert_eq!(state.rows(), before);
}

#[tokio::test]
async fn cancel_restores_stock_once() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("inventory").await;
    state.call_ok(&mut instance, KEY, "stock", r#"{"item": "cup", "count": 3}"#).await;
    state.call_ok(&mut instance, KEY, "reserve", r#"{"order": "o-1", "items": {"cup": 2}}"#).await;
    let reserve_error =
        state.call_err(&mut instance, KEY, "reserve", r#"{"order": "o-1", "items": {"cup": 1}}"#).await;
    assert_eq!(
        reserve_error,
        Failure::Conflict("order \"o-1\" already exists with different items".to_owned())
    );
    for _ in 0..2 {
        state.call_ok(&mut instance, KEY, "cancel", r#"{"order": "o-1"}"#).await;
        assert_eq!(state.call_ok(&mut instance, KEY, "show", "").await, r#"{"cup":{"free":3,"reserved":0}}"#);
    }
    assert_eq!(state.call_ok(&mut instance, "berli", "show", "").await, "{}", "another warehouse");
}

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("inventory").await;
    for (method, body) in [
        ("stock", ""),
        ("stock", r#"{"item": "cup", "count": -1}"#),
        ("stock", r#"{"item": "", "count": 1}"#),
        ("reserve", r#"{"order": "o-1", "items": {}}"#),
        ("reserve", r#"{"order": "o-1", "items": {"cup": 0}}"#),
        ("reserve", r#"{"order": "", "items": {"cup": 1}}"#),
        ("confirm", r#"{"id": "o-1"}"#),
        ("sell", ""),
    ] {
        let failure = state.call_err(&mut instance, KEY, method, body).await;
        assert!(matches!(failure, Failure::Invalid(_)), "{method} {body}: {failure:?}");
    }
    let unknown = state.call_err(&mut instance, KEY, "confirm", r#"{"order": "o-9"}"#).await;
    assert_eq!(unknown, Failure::NotFound("order \"o-9\" not found".to_owned()));
    assert!(state.is_empty());
}
