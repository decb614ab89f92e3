//! Resident objects: fields are a cache of committed state.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use shardloom_guest::testing::World;
use shardloom_guest::{Context, Due, Failure, Item, durable};

const TEXT: Item<String> = Item::new("text");

struct Document {
    text: String,
    /// The number of appends since the object was loaded.
    appends: u32,
}

#[durable(resident)]
impl Document {
    fn new(cx: &Context<Self>) -> Result<Self, Failure> {
        Ok(Document { text: TEXT.get(cx.state)?.unwrap_or_default(), appends: 0 })
    }

    fn authorize(cx: &Context<Self>, _method: &str) -> bool {
        cx.caller() != Some("token:eve")
    }

    #[call]
    fn append(&mut self, cx: &mut Context<Self>, word: &str) -> Result<(String, u32), Failure> {
        self.text.push_str(word);
        self.appends += 1;
        TEXT.set(cx.state, &self.text)?;
        match word {
            "reject" => return Err(Failure::conflict("as asked")),
            "deny" => return Err(Failure::failed("not authorized to call append")),
            "panic" => panic!("as asked"),
            "discard" => cx.state.discard(),
            "erase" => cx.state.erase()?,
            "?" => cx.timer("answer", Due::After(Duration::from_secs(1))).append("!")?,
            _ => {}
        }
        Ok((self.text.clone(), self.appends))
    }

    #[query]
    fn text(&self) -> &str {
        &self.text
    }

    #[query]
    fn appends(&self) -> u32 {
        self.appends
    }
}

#[test]
fn fields_last_between_calls_and_timers() {
    let world = World::<Document>::new();
    assert_eq!(world.object("a").append("?"), Ok(("?".into(), 1)));
    assert_eq!(world.object("b").append("b"), Ok(("b".into(), 1)));
    world.advance(Duration::from_secs(1));
    assert_eq!(world.object("a").append("."), Ok(("?!.".into(), 3)));
}

#[test]
fn queries_load_committed_state() {
    let document = World::<Document>::new().object("a");
    document.append("x").unwrap();
    assert_eq!((document.text(), document.appends()), (Ok("x".into()), Ok(0)));
    assert_eq!(document.append("y"), Ok(("xy".into(), 2)));
}

#[test]
fn uncommitted_changes_drop_the_fields() {
    for (word, expected) in
        [("reject", "xy"), ("deny", "xy"), ("panic", "xy"), ("discard", "xy"), ("erase", "y")]
    {
        let document = World::<Document>::new().object("a");
        document.append("x").unwrap();
        let _ = catch_unwind(AssertUnwindSafe(|| document.append(word)));
        assert_eq!(document.append("y"), Ok((expected.into(), 1)), "{word}");
    }
}

#[test]
fn eviction_reloads_the_fields() {
    let world = World::<Document>::new();
    world.object("a").append("x").unwrap();
    world.evict();
    assert_eq!(world.object("a").append("y"), Ok(("xy".into(), 1)));
}

#[test]
fn denied_call_keeps_the_fields() {
    let world = World::<Document>::new();
    world.object("a").append("x").unwrap();
    let denied = world.as_caller("token:eve").object("a").append("z");
    assert_eq!(denied, Err(Failure::failed("not authorized to call append")));
    assert_eq!(world.object("a").append("y"), Ok(("xy".into(), 2)));
}
