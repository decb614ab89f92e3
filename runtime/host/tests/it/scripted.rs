//! `scripted`: the reads, scans and writes of a transaction.

use bytes::Bytes;
use shardloom_host::{HandlerInstance, Limits, SCAN_BYTES_MAX, SCAN_ROWS_MAX};

use crate::fixture::{Fixture, relaxed_limits};
use crate::state::TestState;

/// Runs a script with one step per line, and checks the output of each step.
async fn check(state: &TestState, instance: &mut HandlerInstance, script: &[(&str, &str)]) {
    let (steps, expected): (Vec<&str>, Vec<&str>) = script.iter().copied().unzip();
    let output = state.call_ok(instance, "k", "", &steps.join("\n")).await;
    assert_eq!(output.lines().collect::<Vec<_>>(), expected);
}

fn row(key: &str, value: &str) -> (Vec<u8>, Vec<u8>) {
    (key.as_bytes().to_vec(), value.as_bytes().to_vec())
}

#[tokio::test]
async fn call_reads_its_own_writes() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("scripted").await;
    state.fill([row("kept", "old")]);
    let script = [
        ("get kept", "old"),
        ("set kept new", "ok"),
        ("get kept", "new"),
        ("delete kept", "ok"),
        ("get kept", "none"),
        ("set kept newest", "ok"),
        ("set other x", "ok"),
        ("delete other", "ok"),
        ("get other", "none"),
        ("delete nothing", "ok"),
        ("get a*2000", "none"),
    ];
    check(&state, &mut instance, &script).await;
    assert_eq!(state.rows(), [(Bytes::from("\0kept"), Bytes::from("newest"))]);
}

#[tokio::test]
async fn writes_are_sorted_and_deduplicated() {
    let fixture = Fixture::new();
    let mut instance = fixture.instance("scripted").await;
    let script = "set c 1\nset a 1\nset c 2\ndelete b\nset a 3";
    let request = crate::fixture::request("k", "", script);
    let output = instance.call(request, crate::fixture::far_deadline(), TestState::default().view()).await;
    let writes: Vec<(&[u8], Option<&[u8]>)> =
        output.writes.iter().map(|write| (&write.key[..], write.value.as_deref())).collect();
    assert_eq!(writes, [(&b"\0a"[..], Some(&b"3"[..])), (b"\0b", None), (b"\0c", Some(b"2"))]);
}

#[tokio::test]
async fn scan_merges_uncommitted_writes() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("scripted").await;
    state.fill(["b", "d", "f", "h"].map(|key| row(key, "old")));
    let script = [
        ("scan - - 10", "b=old d=old f=old h=old"),
        ("set a new", "ok"),
        ("set d new", "ok"),
        ("delete f", "ok"),
        ("set g new", "ok"),
        ("set i new", "ok"),
        ("scan - - 10", "a=new b=old d=new g=new h=old i=new"),
        ("scan b h 10", "b=old d=new g=new"),
        ("scan c - 2", "d=new g=new"),
        ("scan - - 1", "a=new"),
        ("scan - - 0", ""),
        ("scan h b 10", ""),
        ("scan b b 10", ""),
        ("scan z - 10", ""),
        ("walk 1", "6 keys in 6 pages"),
        ("walk 4", "6 keys in 2 pages"),
        ("walk 100", "6 keys in 1 pages"),
    ];
    check(&state, &mut instance, &script).await;
}

#[tokio::test]
async fn scan_skips_deleted_rows() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("scripted").await;
    state.fill((0..300).map(|key| row(&format!("{key:03}"), "old")));
    let mut steps: Vec<String> = (0..299).map(|key| format!("delete {key:03}")).collect();
    steps.push("scan - - 2".to_owned());
    let output = state.call_ok(&mut instance, "k", "", &steps.join("\n")).await;
    assert_eq!(output.lines().last(), Some("299=old"));
}

#[tokio::test]
async fn scan_has_row_limit() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("scripted").await;
    let rows = 2 * SCAN_ROWS_MAX + 500;
    state.fill((0..rows).map(|key| row(&format!("{key:05}"), "")));
    let expected_summary = format!("{rows} keys in 3 pages");
    check(&state, &mut instance, &[("walk 4000000000", &expected_summary)]).await;
}

#[tokio::test]
async fn scan_has_byte_limit() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let mut instance = fixture.instance("scripted").await;
    let value = "v".repeat(40_000);
    state.fill((0..60).map(|key| row(&format!("{key:02}"), &value)));
    // The row that reaches the limit ends the page. Each row also has a one-byte layout prefix.
    let rows_per_page = SCAN_BYTES_MAX.div_ceil(40_003);
    let expected_summary = format!("60 keys in {} pages", 60_usize.div_ceil(rows_per_page));
    check(&state, &mut instance, &[("walk 4000000000", &expected_summary)]).await;
}

#[tokio::test]
async fn rejected_write_has_no_effect() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { changes: 2, value_bytes: 10, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("scripted", limits).await;
    let too_large = "too-large: the value has 11 bytes; value_bytes allows 10";
    let too_many = "too-large: this call changes too many rows; the `changes` limit is 2";
    let script = [
        ("set a 1", "ok"),
        ("set-bytes a 11", too_large),
        ("get a", "1"),
        ("set b 1", "ok"),
        ("set c 1", too_many),
        ("delete c", too_many),
        // Rewriting a key that the call already changed is allowed.
        ("set a 2", "ok"),
        ("delete b", "ok"),
        ("scan - - 10", "a=2"),
    ];
    check(&state, &mut instance, &script).await;
    assert_eq!(state.rows(), [(Bytes::from("\0a"), Bytes::from("2"))]);
}

#[tokio::test]
async fn overwritten_bytes_count_once() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    let limits = Limits { batch_bytes: 100, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("scripted", limits).await;
    let expected_error = "too-large: this call's changes total 102 bytes; batch_bytes allows 100: \
        split the work into several calls";
    let script = [
        ("set-bytes a 80", "ok"),
        ("set-bytes a 90", "ok"),
        ("set-bytes a 98", "ok"),
        ("delete b", expected_error),
        ("set-bytes a 50", "ok"),
        ("set-bytes b 40", "ok"),
    ];
    check(&state, &mut instance, &script).await;
}

#[tokio::test]
async fn quota_accounts_for_replaced_values() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    // Each row is 10 bytes: a one-byte layout prefix, a one-byte key and an eight-byte value.
    state.fill(["a", "b", "c"].map(|key| row(key, "12345678")));
    let limits = Limits { state_bytes: 35, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("scripted", limits).await;
    let script = [
        ("set-bytes a 8", "ok"),
        ("set-bytes b 13", "ok"),
        ("set-bytes c 9", "quota-exceeded"),
        ("set d x", "quota-exceeded"),
        ("delete c", "ok"),
        ("set-bytes d 8", "ok"),
        ("set e x", "quota-exceeded"),
    ];
    check(&state, &mut instance, &script).await;
    let bytes: usize = state.rows().iter().map(|(key, value)| key.len() + value.len()).sum();
    assert_eq!(bytes, 35);
}

#[tokio::test]
async fn state_over_quota_can_shrink() {
    let (fixture, state) = (Fixture::new(), TestState::default());
    state.fill(["a", "b"].map(|key| row(key, "12345678")));
    let limits = Limits { state_bytes: 5, ..relaxed_limits() };
    let mut instance = fixture.instance_with_limits("scripted", limits).await;
    let script = [
        ("set-bytes a 9", "quota-exceeded"),
        ("set-bytes a 8", "ok"),
        ("set-bytes a 1", "ok"),
        ("set-bytes b 15", "ok"),
        ("set-bytes b 16", "quota-exceeded"),
        ("delete b", "ok"),
    ];
    check(&state, &mut instance, &script).await;
}

#[tokio::test]
async fn view_is_released_after_call() {
    let fixture = Fixture::new();
    for script in ["get a", "fail", "trap"] {
        let mut instance = fixture.instance("scripted").await;
        let view = TestState::default().view();
        let request = crate::fixture::request("k", "", script);
        let _ = instance.call(request, crate::fixture::far_deadline(), std::sync::Arc::clone(&view)).await;
        assert_eq!(std::sync::Arc::strong_count(&view), 1, "{script}");
    }
}
