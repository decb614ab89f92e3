//! The cases for socket hooks.

use anyhow::{Context, Result, ensure};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;

use super::client::ClassClient;
use crate::conformance::socket::SocketClient;

/// Replies and broadcasts keep their frame type, and a broadcast can omit the sender.
pub(super) fn messages(client: &ClassClient<'_>) -> Result<()> {
    let [mut ada, mut bob] = connect_both(client, "room/messages")?;
    client.expect("room/messages", "names", "", r#"["Ada","Bö b"]"#)?;
    let all_bytes = Message::binary((0..=255).collect::<Vec<u8>>());
    for message in [Message::text("grün"), Message::binary("text"), all_bytes] {
        ada.send(message.clone())?;
        ada.expect(&message)?;
        bob.expect(&message)?;
    }
    bob.send(Message::text("last"))?;
    ada.expect(&Message::text("last"))
}

/// A socket that `authorize` or the connect hook rejects gets no message, and the others never hear of it.
pub(super) fn rejections(client: &ClassClient<'_>) -> Result<()> {
    let error = open(client, "locked/room", "name=Eve").err().context("a locked room accepted a socket")?;
    ensure!(error.to_string().contains("422"), "the handshake failed with {error:#}");
    // A browser's client repeats a failed handshake without the upgrade, to read the error.
    let repeated = client.cluster.request(0, "GET", &client.path("locked/room", ""));
    let repeated = repeated.header("accept", "text/event-stream").send()?;
    ensure!(repeated.text().contains("not authorized to connect"), "the query returned {}", repeated.text());
    client.subscribe("room/rejections", "", "")?;
    let [mut ada, mut bob] = connect_both(client, "room/rejections")?;
    open(client, "room/rejections", "")?.expect(&close(1008, "no name"))?;
    bob.send(Message::text("next"))?;
    ada.expect(&Message::text("next"))?;
    client.expect("room/rejections", "names", "", r#"["Ada","Bö b"]"#)
}

/// The close hook gets the socket's data, whichever side closes it.
pub(super) fn closes(client: &ClassClient<'_>) -> Result<()> {
    let [mut ada, mut bob] = connect_both(client, "room/closes")?;
    bob.send(Message::text("close"))?;
    bob.expect(&Message::text("bye"))?;
    bob.expect(&close(4001, "as asked"))?;
    drop(bob);
    ada.expect(&Message::text("Bö b left"))?;
    client.expect("room/closes", "names", "", r#"["Ada"]"#)?;
    ada.send(close(1000, ""))?;
    client.wait_for("room/closes", "names", "[]")
}

/// A failed message hook sends nothing, and closes its socket.
pub(super) fn failed_hooks(client: &ClassClient<'_>) -> Result<()> {
    let [mut ada, mut bob] = connect_both(client, "room/failures")?;
    ada.send(Message::text("fail"))?;
    ada.expect(&close(1008, "as asked"))?;
    drop(ada);
    bob.expect(&Message::text("Ada left"))
}

/// A socket with a method is a subscription: it runs no hook, and receives events instead of broadcasts.
pub(super) fn subscriptions(client: &ClassClient<'_>) -> Result<()> {
    const KEY: &str = "room/subscriptions";
    client.expect(KEY, "add", "[2]", "2")?;
    let mut subscriber = SocketClient::connect(client.cluster, &(client.path(KEY, "times") + "&args=3"))?;
    subscriber.expect(&Message::text("6"))?;
    let _sockets = connect_both(client, KEY)?;
    client.expect(KEY, "add", "[1]", "3")?;
    subscriber.expect(&Message::text("3"))?;
    let call = SocketClient::connect(client.cluster, &client.path(KEY, "visit"));
    ensure!(call.is_err(), "a socket opened on a method that is not a query");
    Ok(())
}

fn open(client: &ClassClient<'_>, key: &str, params: &str) -> Result<SocketClient> {
    SocketClient::connect(client.cluster, &format!("{}?{params}", client.path(key, "")))
}

/// Connects two sockets. Each gets the result of its connect hook, and then the messages committed since.
fn connect_both(client: &ClassClient<'_>, key: &str) -> Result<[SocketClient; 2]> {
    let mut ada = open(client, key, "name=Ada")?;
    ada.expect(&Message::text("welcome Ada"))?;
    ada.expect(&Message::text("Ada joined"))?;
    let mut bob = open(client, key, "name=B%C3%B6+b")?;
    bob.expect(&Message::text("welcome Bö b"))?;
    bob.expect(&Message::text("Bö b joined"))?;
    ada.expect(&Message::text("Bö b joined"))?;
    Ok([ada, bob])
}

fn close(code: u16, reason: &str) -> Message {
    Message::Close(Some(CloseFrame { code: code.into(), reason: reason.into() }))
}
