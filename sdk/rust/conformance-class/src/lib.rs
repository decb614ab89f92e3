//! The class that `sdk/CONFORMANCE.md` specifies.

use std::time::Duration;

use serde::Serialize;
use shardloom_guest::{Context, Due, Failure, Item, Payload, Socket, durable};

const TOTAL: Item<i64> = Item::new("total");
const STOPPED: Item<String> = Item::new("stopped");

#[derive(Serialize)]
struct Pair {
    text: String,
    numbers: Vec<i64>,
}

struct Probe {
    visit_count: u32,
}

#[durable(
    resident,
    timeout = "2m",
    limits(value_bytes = 1024),
    events(added: i64, blocked: String, stopped: String),
)]
impl Probe {
    fn new() -> Probe {
        Probe { visit_count: 0 }
    }

    fn authorize(cx: &Context<Self>, method: &str) -> bool {
        !cx.key().starts_with("locked") || method == "times"
    }

    #[call]
    fn add(cx: &mut Context<Self>, amount: i64) -> Result<i64, Failure> {
        let total = Self::total(cx)? + amount;
        TOTAL.set(cx.state, &total)?;
        cx.publish().added(&total)?;
        if total < 0 { Err(Failure::conflict("the total is negative")) } else { Ok(total) }
    }

    #[query(events(blocked, stopped))]
    fn total(cx: &Context<Self>) -> Result<i64, Failure> {
        Self::helper(cx)
    }

    #[query(events(added))]
    fn times(cx: &Context<Self>, factor: i64) -> Result<i64, Failure> {
        Ok(Self::total(cx)? * factor)
    }

    #[internal]
    fn credit(cx: &mut Context<Self>, amount: i64) -> Result<(), Failure> {
        Self::add(cx, amount).map(drop)
    }

    #[call]
    fn pair(text: String, numbers: Vec<i64>) -> Pair {
        Pair { text, numbers }
    }

    #[query]
    fn whoami(cx: &Context<Self>) -> String {
        format!("{} {}", cx.key(), cx.caller().unwrap_or("anonymous"))
    }

    #[call]
    fn fail(&mut self, cx: &mut Context<Self>, kind: &str) -> Result<(), Failure> {
        self.visit();
        Self::add(cx, 100)?;
        Err(match kind {
            "invalid" => Failure::invalid("as asked"),
            "not-found" => Failure::not_found("as asked"),
            "conflict" => Failure::conflict("as asked"),
            "failed" => Failure::failed("as asked"),
            _ => panic!("as asked"),
        })
    }

    #[call]
    fn later(cx: &mut Context<Self>, name: &str, delay_ms: u64, amount: i64) -> Result<(), Failure> {
        Ok(cx.timer(name, Due::After(Duration::from_millis(delay_ms))).credit(amount)?)
    }

    #[call]
    fn unset(cx: &mut Context<Self>, name: &str) -> Result<bool, Failure> {
        Ok(cx.cancel_timer(name)?)
    }

    #[query]
    fn pending(cx: &Context<Self>) -> Vec<String> {
        cx.timers().into_iter().map(|timer| timer.name).collect()
    }

    #[call]
    fn forward(cx: &mut Context<Self>, workload: &str, key: &str, amount: i64) -> Result<(), Failure> {
        Ok(cx.send_to::<Self>(workload, key).credit(amount)?)
    }

    #[call]
    fn peek(cx: &mut Context<Self>, workload: &str, key: &str) -> Result<i64, Failure> {
        Ok(cx.query_of::<Self>(workload, key).total()?)
    }

    #[call]
    fn visit(&mut self) -> u32 {
        self.visit_count += 1;
        self.visit_count
    }

    #[query]
    fn visits(&self) -> u32 {
        self.visit_count
    }

    #[call]
    fn block(cx: &mut Context<Self>) -> Result<String, Failure> {
        if let Some(reason) = STOPPED.get(cx.state)? {
            return Ok(reason);
        }
        Self::add(cx, 100)?;
        cx.hint().blocked(cx.key())?;
        cx.call.sleep(Duration::from_secs(100));
        Ok("not stopped".to_owned())
    }

    #[call(interrupts)]
    fn stop(cx: &mut Context<Self>, reason: String) -> Result<(), Failure> {
        STOPPED.set(cx.state, &reason)?;
        Ok(cx.publish().stopped(&reason)?)
    }

    #[query]
    fn names(cx: &Context<Self>) -> Result<Vec<String>, Failure> {
        let mut names = cx.sockets().list().iter().map(name_of).collect::<Result<Vec<_>, _>>()?;
        names.sort();
        Ok(names)
    }

    fn on_connect(cx: &mut Context<Self>, socket: &Socket) -> Result<String, Failure> {
        let name = socket.param("name").unwrap_or_default();
        socket.set_data(&name)?;
        cx.sockets().broadcast(format!("{name} joined"))?;
        if name.is_empty() { Err(Failure::invalid("no name")) } else { Ok(format!("welcome {name}")) }
    }

    fn on_message(
        cx: &mut Context<Self>,
        socket: &Socket,
        data: Payload,
    ) -> Result<Option<Payload>, Failure> {
        if data == "close" {
            socket.send("bye")?;
            socket.close(4001, "as asked")?;
            return Ok(None);
        }
        cx.sockets().broadcast_except(&data, &[socket.id()])?;
        if data == "fail" { Err(Failure::conflict("as asked")) } else { Ok(Some(data)) }
    }

    fn on_close(cx: &mut Context<Self>, socket: &Socket) -> Result<(), Failure> {
        Ok(cx.sockets().broadcast(format!("{} left", name_of(socket)?))?)
    }

    /// A method without an attribute, which no request can reach.
    fn helper(cx: &Context<Self>) -> Result<i64, Failure> {
        Ok(TOTAL.get(cx.state)?.unwrap_or(0))
    }
}

fn name_of(socket: &Socket) -> Result<String, Failure> {
    Ok(socket.data()?.unwrap_or_default())
}
