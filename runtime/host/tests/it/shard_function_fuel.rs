//! A call of a shard function pays neither for starting its instance nor for earlier calls.

use shardloom_host::{FunctionError, ShardFunction};

use crate::fixture::Fixture;

/// Loads a function that runs `start` once and `call` for each key. Both can call `$work`, which needs more
/// fuel than one call has.
async fn load(fixture: &Fixture, start: &str, call: &str) -> Result<ShardFunction, String> {
    let text = format!(
        r#"(component
            (core module $module
                (memory (export "memory") 1)
                (global $calls (mut i32) (i32.const 0))
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 8))
                (func $work (local $round i32)
                    (loop
                        (local.set $round (i32.add (local.get $round) (i32.const 1)))
                        (br_if 0 (i32.lt_u (local.get $round) (i32.const 1000000)))))
                (func $start {start})
                (start $start)
                (func (export "shard-of") (param i32 i32 i32) (result i32)
                    (global.set $calls (i32.add (global.get $calls) (i32.const 1)))
                    {call}
                    (i32.rem_u (local.get 1) (local.get 2))))
            (core instance $instance (instantiate $module))
            (func (export "shard-of") (param "key" string) (param "shard-count" u32) (result u32)
                (canon lift (core func $instance "shard-of")
                    (memory (core memory $instance "memory")) (realloc (core func $instance "realloc")))))"#
    );
    let admitted = fixture.host.admit(&wat::parse_str(text).unwrap()).await;
    let digest = admitted.map_err(|error| error.to_string())?.digest;
    fixture.host.shard_function(&digest).await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn start_has_its_own_fuel() {
    let fixture = Fixture::new();
    assert_eq!(load(&fixture, "(call $work)", "").await.unwrap().shard_of("abc", 16), Ok(3));
    let greedy = load(&fixture, "", "(call $work)").await.unwrap();
    assert_eq!(greedy.shard_of("abc", 16), Err(FunctionError::Fuel("shard function", 5_000_000)));
    let error = load(&fixture, "(loop (br 0))", "").await.unwrap_err();
    assert!(error.contains("ran out of fuel"), "{error}");
}

#[tokio::test]
async fn earlier_calls_do_not_fail_a_key() {
    let fixture = Fixture::new();
    let collection = "(if (i32.eqz (i32.rem_u (global.get $calls) (i32.const 7))) (then (call $work)))";
    let leak = "(if (i32.eq (memory.grow (i32.const 100)) (i32.const -1)) (then unreachable))";
    for call in [collection, leak] {
        let function = load(&fixture, "", call).await.unwrap();
        for length in 0..40 {
            assert_eq!(function.shard_of(&"k".repeat(length as usize), 16), Ok(length % 16), "{call}");
        }
    }
}
