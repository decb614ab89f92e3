//! The codes of a class's failures, and due times in the wrong unit.

use std::time::Duration;

use shardloom_guest::class::handle_with_codes;
use shardloom_guest::testing::{Shard, World};
use shardloom_guest::{Context, Due, Failure, durable};

struct Guarded;

#[durable]
impl Guarded {
    fn authorize(_cx: &Context<Self>, method: &str) -> bool {
        method != "secret"
    }

    #[call]
    fn secret() {}

    #[call]
    fn fail(text: String) -> Result<(), Failure> {
        Err(Failure::Failed(text))
    }

    #[call]
    fn schedule(cx: &mut Context<Self>, is_delay: bool, time: u64) -> Result<(), Failure> {
        let due = if is_delay { Due::After(Duration::from_millis(time)) } else { Due::At(time) };
        Ok(cx.timer("due", due).secret()?)
    }

    #[call]
    fn cache(cx: &mut Context<Self>, ttl_s: u64) -> Result<(), Failure> {
        Ok(cx.state.set_for("value", "", Duration::from_secs(ttl_s))?)
    }
}

#[test]
fn own_failure_cannot_pass_for_a_rejection() {
    let mut shard = Shard::new(handle_with_codes::<Guarded>);
    for (method, body, start) in [
        ("secret", "", "[shardloom:denied] not authorized"),
        ("nothing", "", "[shardloom:unknown-method] there is no"),
        ("fail", r#"["[shardloom:denied] a"]"#, "[shardloom:method] [shardloom:denied] a"),
        ("fail", r#"["not authorized to connect"]"#, "[shardloom:method] not authorized"),
        ("fail", r#"["sold out"]"#, "sold out"),
    ] {
        let failure = shard.call("k", method, body).unwrap_err();
        assert!(failure.text().starts_with(start), "{failure}");
    }
}

#[test]
fn due_time_in_the_wrong_unit_fails() {
    const NOW_S: u64 = 1_800_000_000;
    let world = World::<Guarded>::new();
    for (is_delay, time, message) in [(true, NOW_S * 1000, "a point in time"), (false, NOW_S, "like seconds")]
    {
        let failure = world.object("k").schedule(is_delay, time).unwrap_err();
        assert!(failure.text().contains(message), "{failure}");
    }
    world.object("k").schedule(false, NOW_S * 1000).unwrap();
    for ttl_s in [NOW_S, NOW_S * 1000] {
        assert!(world.object("k").cache(ttl_s).unwrap_err().text().contains("a point in time"));
    }
}
