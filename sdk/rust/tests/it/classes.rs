//! Classes: the calling convention, access, and typed timers, messages, queries and events.

use std::assert_matches;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use shardloom_guest::testing::World;
use shardloom_guest::{AskError, Context, Dates, Due, Failure, Item, Reply, durable, remote};

const DAY: Duration = Duration::from_secs(86_400);
const BALANCE: Item<i64> = Item::new("balance");

type AccountResult<T> = Result<T, Failure>;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Change {
    amount: i64,
}

/// An argument that cannot be serialized, and a result that cannot be deserialized.
#[derive(Deserialize)]
struct Input(u8);
#[derive(Serialize)]
struct Output<'a>(&'a str, u8);

#[remote]
trait Mail {
    #[call]
    fn deliver(text: &str, tags: &[u8]);
    #[query(name = "unreadCount")]
    fn unread_count() -> u32;
}

struct Account;

#[durable(events(changed: Change, noted: String), limits(value_bytes = 64))]
impl Account {
    fn authorize(cx: &Context<Self>, method: &str) -> bool {
        method != "freeze" && method != "deposit" || cx.caller() != Some("token:eve")
    }

    #[call]
    fn deposit(&self, cx: &mut Context<Self>, amount: i64, note: Option<String>) -> AccountResult<i64> {
        let balance = self.balance(cx)? + amount;
        BALANCE.set(cx.state, &balance)?;
        cx.publish().changed(&Change { amount })?;
        if let Some(note) = note {
            cx.hint().noted(&note)?;
        }
        if balance < 0 { Err(Failure::conflict("overdrawn")) } else { Ok(balance) }
    }

    #[query(events(changed, noted))]
    fn balance(&self, cx: &Context<Self>) -> Result<i64, Failure> {
        Ok(BALANCE.get(cx.state)?.unwrap_or(0))
    }

    #[query(events(*))]
    fn times(&self, cx: &Context<Self>, factor: i64) -> Result<i64, Failure> {
        Ok(self.balance(cx)? * factor)
    }

    #[call]
    pub(crate) fn pay(
        &mut self,
        cx: &mut Context<Self>,
        to: &str,
        Change { amount }: Change,
    ) -> Result<i64, Failure> {
        self.deposit(cx, -amount, None)?;
        cx.send(to).credit(amount)?;
        Ok(cx.query(to).balance()?)
    }

    #[call]
    fn schedule(cx: &mut Context<Self>) -> Result<Vec<String>, Failure> {
        cx.timer("bonus", Due::After(DAY)).credit(i64::from(cx.caller().is_none()))?;
        cx.repeat("interest", Dates { every: "1 week", first: "2030-01-03", zone: "UTC" }).credit(10)?;
        cx.timer("fee", Due::After(DAY)).credit(-5)?;
        assert!(cx.cancel_timer("fee")?);
        Ok(cx.timers().into_iter().map(|timer| timer.name).collect())
    }

    #[internal]
    fn credit(&self, cx: &mut Context<Self>, amount: i64) -> Result<(), Failure> {
        self.deposit(cx, amount, None).map(drop)
    }

    #[call(interrupts)]
    fn freeze(cx: &mut Context<Self>, reason: String) -> Result<(), Failure> {
        Ok(cx.state.set_json("frozen", &reason)?)
    }

    #[call]
    fn notify(cx: &mut Context<Self>) -> Result<u32, Failure> {
        cx.send_to::<Mail>("mail", cx.key()).deliver("hello", &[1, 2])?;
        Ok(cx.query_of::<Mail>("mail", cx.key()).unread_count()?)
    }

    #[call]
    fn retry(cx: &mut Context<Self>) -> Result<(), Failure> {
        BALANCE.set(cx.state, &100)?;
        cx.publish().noted("lost")?;
        cx.state.discard();
        Ok(cx.publish().noted("kept")?)
    }

    #[call]
    fn borrow(cx: &mut Context<Self>, amount: i64) -> Result<(), Failure> {
        Ok(BALANCE.set_for(cx.state, &amount, DAY)?)
    }

    #[query]
    fn r#type() -> &'static str {
        "savings"
    }

    #[query]
    fn convert(input: Input) -> Option<Output<'static>> {
        (input.0 > 0).then_some(Output("some", input.0))
    }

    #[cfg(not(test))]
    #[call]
    fn disabled(missing: Missing) {}
}

fn request(method: &str, headers: &[(&str, &str)], body: &str) -> Result<Reply, Failure> {
    World::<Account>::new().shard().call_with("ada", method, headers, body)
}

#[test]
fn objects_have_separate_state() {
    let world = World::<Account>::new();
    assert_eq!(world.object("ada").deposit(5, None), Ok(5));
    assert_eq!(world.object("bob").balance(), Ok(0));
    assert_eq!(world.object("ada").times(3), Ok(15));
    assert_eq!(world.object("ada").r#type().as_deref(), Ok("savings"));
}

#[test]
fn failure_rolls_back_state_and_events() {
    let world = World::<Account>::new();
    assert_eq!(world.object("ada").deposit(-1, Some("why".into())), Err(Failure::conflict("overdrawn")));
    assert_eq!(world.object("ada").deposit(2, None), Ok(2));
    assert_eq!(world.events("bob").changed(), []);
    assert_eq!(world.events("ada").changed(), [Change { amount: 2 }]);
    assert_eq!(world.events("ada").changed(), []);
    assert_eq!(world.hints("ada").noted(), ["why"]);
}

#[test]
fn results_are_json_or_empty() {
    assert_eq!(request("deposit", &[], "7"), Reply::json(&7));
    assert_eq!(request("freeze", &[], r#"["fraud"]"#), Ok(Reply::empty()));
    assert_eq!(request("convert", &[], "0"), Reply::json(&()));
    assert_eq!(request("convert", &[], "[1]"), Reply::json(&("some", 1)));
}

#[test]
fn subscriptions_take_args_and_list_events() {
    let reply = request("balance", &[], "").unwrap();
    assert_eq!(reply, Reply::json(&0).unwrap().header("shardloom-feed", "changed,noted"));
    let reply = request("times", &[("shardloom-params", "args=%5B2%5D")], "").unwrap();
    assert_eq!(reply, Reply::json(&0).unwrap().header("shardloom-feed", "*"));
}

#[test]
fn calls_cannot_be_queried() {
    let failure = World::<Account>::new().shard().ask("ada", "deposit", "1").unwrap_err();
    assert_matches!(failure, Failure::Invalid(message) if message.contains("POST"));
}

#[test]
fn only_timers_and_messages_reach_internal_methods() {
    for from in ["timer t", "message bank bob"] {
        assert_eq!(request("credit", &[("shardloom-from", from)], "1"), Ok(Reply::empty()));
    }
    for headers in [&[][..], &[("shardloom-from", "question bank bob")], &[("shardloom-from", "socket 1")]] {
        let Err(Failure::Invalid(message)) = request("credit", headers, "1") else { panic!("{headers:?}") };
        let (unknown, available) = message.split_once(';').unwrap();
        assert_eq!(unknown, r#"there is no method "credit""#);
        assert!(
            available.contains("deposit") && !available.contains("credit") && !available.contains("disabled")
        );
    }
}

#[test]
fn authorize_guards_untrusted_requests() {
    let world = World::<Account>::new();
    let eve = world.as_caller("token:eve").object("ada");
    assert_eq!(eve.deposit(1, None), Err(Failure::failed("not authorized to call deposit")));
    assert_eq!(eve.balance(), Ok(0));
    let headers = [("shardloom-caller", "token:eve"), ("shardloom-from", "message bank bob")];
    assert!(request("deposit", &headers, "1").is_ok());
}

#[test]
fn interrupt_check_validates_without_running() {
    let world = World::<Account>::new();
    let check = |caller, body| {
        let headers = [("shardloom-interrupt", "check"), ("shardloom-caller", caller)];
        world.shard().ask_with("ada", "freeze", &headers, body)
    };
    assert_eq!(check("token:ada", r#""fraud""#), Ok(Reply::empty()));
    assert_matches!(check("token:ada", "7"), Err(Failure::Invalid(_)));
    assert_matches!(check("token:eve", r#""fraud""#), Err(Failure::Failed(_)));
    assert_eq!(world.shard().value("frozen"), None);
    world.object("ada").freeze("fraud".into()).unwrap();
    assert!(world.shard().value("frozen").is_some());
}

#[test]
fn declared_limits_apply() {
    let failure = World::<Account>::new().object("ada").freeze("x".repeat(100)).unwrap_err();
    assert!(failure.text().contains("value_bytes"), "{failure}");
}

#[test]
fn timers_call_methods() {
    let world = World::<Account>::new();
    assert_eq!(world.object("ada").schedule().unwrap(), ["bonus", "interest"]);
    world.advance(DAY);
    assert_eq!(world.object("ada").balance(), Ok(1));
    world.advance(9 * DAY);
    assert_eq!(world.object("ada").balance(), Ok(21));
}

#[test]
fn item_expires() {
    let world = World::<Account>::new();
    world.object("ada").borrow(9).unwrap();
    assert_eq!(world.object("ada").balance(), Ok(9));
    world.advance(DAY);
    assert_eq!(world.object("ada").balance(), Ok(0));
}

#[test]
fn messages_and_queries_reach_other_objects() {
    let world = World::<Account>::new();
    world.object("ada").deposit(10, None).unwrap();
    world.object("bob").deposit(1, None).unwrap();
    assert_eq!(world.object("ada").pay("bob", Change { amount: 4 }), Ok(1));
    world.deliver();
    assert_eq!([world.object("ada").balance(), world.object("bob").balance()], [Ok(6), Ok(5)]);
}

#[test]
fn remote_stubs_use_the_calling_convention() {
    let world = World::<Account>::with(|shard| {
        shard.with_answers("mail", |key, method, body| match (key, method, body) {
            ("ada", "unreadCount", b"[]") => Ok(b"3".to_vec()),
            ("bob", ..) => Ok(b"true".to_vec()),
            _ => Err(AskError::Declined("unexpected query".into())),
        })
    });
    assert_eq!(world.object("ada").notify(), Ok(3));
    let message = world.shard().messages().remove(0);
    assert_eq!(
        (&*message.workload, &*message.method, &*message.body),
        ("mail", "deliver", &br#"["hello",[1,2]]"#[..])
    );
    assert!(world.object("bob").notify().unwrap_err().text().contains("the result of unreadCount"));
}

#[test]
fn discard_drops_earlier_changes() {
    let world = World::<Account>::new();
    world.object("ada").retry().unwrap();
    assert_eq!(world.object("ada").balance(), Ok(0));
    assert_eq!(world.events("ada").noted(), ["kept"]);
}

#[test]
fn class_without_hooks_rejects_sockets() {
    let failure = World::<Account>::new().connect("ada", "").unwrap_err();
    assert_matches!(failure, Failure::Invalid(message) if message.contains("on_connect"));
}
