//! The cases of questions and feeds.

use anyhow::{Context, Result, ensure};
use shardloom_harness::http::Reply;

use super::follower::{Follower, Told};
use super::style::{Refusal, Style};
use super::talk::Talk;

/// A handler gets the answer of another object, or hears why there is none. It does so with state of either scope.
pub(super) fn handlers_ask(talk: &Talk<'_>) -> Result<()> {
    const KEY: &str = "asked/ü";
    in_both_scopes(talk, |talk| {
        talk.refuses("asking", "ask", KEY, Refusal::Failed, "declined: nothing is kept under this key")?;
        for value in ["so it is: ü", ""] {
            talk.says(KEY, "put", value, "")?;
            talk.says("asking", "ask", KEY, value)?;
            talk.says(KEY, "ask", KEY, value).context("it asks itself")?;
        }
        talk.refuses("asking", "ask", &"k".repeat(5_000), Refusal::Failed, "invalid: ")?;
        talk.says(KEY, "delete", "", "")
    })
}

/// A `GET` is answered by a method that reads, and refused where the method writes.
pub(super) fn clients_ask(talk: &Talk<'_>) -> Result<()> {
    match talk.style {
        Style::ShardHandler => in_both_scopes(talk, only_reads),
        Style::Http => only_reads(&talk.of_objects()),
    }
}

/// A follower gets the state, and then the hint and the event of each call. Being checked again does not end its feed.
pub(super) fn feed(talk: &Talk<'_>) -> Result<()> {
    const KEY: &str = "followed/ü";
    in_both_scopes(talk, |talk| {
        talk.says(KEY, "put", "before", "")?;
        // Calls go through another node.
        let node = talk.cluster.node(1).addresses.http;
        let mut follower = Follower::open(node, &talk.style.path(&talk.workload, KEY, "view"))?;
        expect(&follower.wait()?, "state", "before")?;
        talk.says(KEY, "publish", "grün\nand more", "")?;
        expect(&follower.wait()?, HINT, "grün\nand more")?;
        expect(&follower.wait()?, "put", "grün\nand more")?;
        talk.says(KEY, "publish", "after", "")?;
        // A hint may be missing while the follower is checked again.
        let told = follower.wait()?;
        expect(&if told.topic == HINT { follower.wait()? } else { told }, "put", "after")?;
        talk.says(KEY, "get", "", "after")?;
        talk.says(KEY, "delete", "", "")
    })
}

/// The topic that `publish` hints with.
const HINT: &str = "soon";

fn expect(told: &Told, topic: &str, data: &str) -> Result<()> {
    let expected = Told { topic: topic.to_owned(), data: data.to_owned(), has_id: topic != HINT };
    ensure!(*told == expected, "{told:?} instead of {expected:?}");
    Ok(())
}

fn only_reads(talk: &Talk<'_>) -> Result<()> {
    const KEY: &str = "read/ü";
    let get = |method: &str| -> Result<Reply> {
        talk.cluster.ask(0, "GET", &talk.style.path(&talk.workload, KEY, method)).send()
    };
    let nothing = get("view")?.good()?;
    ensure!(nothing.body.is_empty(), "view answered {:?} where nothing is kept", nothing.text());
    talk.says(KEY, "put", "kept", "")?;
    for method in ["put", "delete", "publish"] {
        let reply = get(method)?;
        ensure!(reply.status >= 400, "a GET of {method} got {} {:?}", reply.status, reply.text());
    }
    for method in ["get", "view"] {
        let text = get(method)?.good()?.text();
        ensure!(text == "kept", "a GET of {method} got {text:?}");
    }
    talk.says(KEY, "delete", "", "")
}

fn in_both_scopes(talk: &Talk<'_>, check: impl Fn(&Talk<'_>) -> Result<()>) -> Result<()> {
    check(talk).context("scope shard")?;
    check(&talk.of_objects()).context("scope object")
}
