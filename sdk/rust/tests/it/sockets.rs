//! Socket hooks and the socket functions.

use shardloom_guest::testing::{TestSocket, World};
use shardloom_guest::{Context, Failure, Payload, Socket, durable};

struct Room;

#[durable]
impl Room {
    fn authorize(cx: &Context<Self>, method: &str) -> bool {
        method != "on_connect" || cx.caller() != Some("token:eve")
    }

    fn on_connect(cx: &mut Context<Self>, socket: &Socket) -> Result<String, Failure> {
        let name = socket.param("name").unwrap_or_default();
        socket.set_data(&name)?;
        cx.sockets().broadcast(format!("{name} joined"))?;
        if name.is_empty() { Err(Failure::invalid("no name")) } else { Ok(format!("welcome, {name}")) }
    }

    fn on_message(
        cx: &mut Context<Self>,
        socket: &Socket,
        message: Payload,
    ) -> Result<Option<Payload>, Failure> {
        cx.sockets().broadcast_except(&message, &[socket.id()])?;
        match message.as_bytes() {
            b"fail" => Err(Failure::conflict("as asked")),
            b"echo" => Ok(Some(message)),
            _ => Ok(None),
        }
    }

    fn on_close(cx: &mut Context<Self>, socket: Socket) -> Result<(), Failure> {
        let name: String = socket.data()?.unwrap_or_default();
        Ok(cx.sockets().broadcast(format!("{name} left"))?)
    }

    #[call]
    fn kick(cx: &mut Context<Self>, id: &str, code: u16) -> Result<(), Failure> {
        let socket = cx.sockets().get(id).ok_or_else(|| Failure::not_found("no such socket"))?;
        socket.send("bye")?;
        Ok(socket.close(code, "kicked out")?)
    }

    #[call]
    fn destroy(cx: &mut Context<Self>) -> Result<(), Failure> {
        Ok(cx.state.erase()?)
    }

    #[query]
    fn names(cx: &Context<Self>) -> Result<Vec<Option<String>>, Failure> {
        Ok(cx.sockets().list().iter().map(Socket::data).collect::<Result<_, _>>()?)
    }
}

/// Connects Ada and Bob, and reads their first messages.
fn lobby() -> (World<Room>, TestSocket, TestSocket) {
    let world = World::<Room>::new();
    let [ada, bob] =
        ["name=Ada", "?name=Bob"].map(|params| world.connect("lobby", params).expect("accepted"));
    assert_eq!(ada.received(), ["welcome, Ada", "Ada joined", "Bob joined"]);
    assert_eq!(bob.received(), ["welcome, Bob", "Bob joined"]);
    (world, ada, bob)
}

#[test]
fn messages_keep_their_frame_type() {
    let (_, ada, bob) = lobby();
    ada.send("hi").unwrap();
    ada.send(b"echo").unwrap();
    assert_eq!(ada.received(), [Payload::from(b"echo")]);
    assert_eq!(bob.received(), [Payload::from("hi"), Payload::from(b"echo")]);
}

#[test]
fn rejected_socket_leaves_no_trace() {
    let (world, ada, _) = lobby();
    assert_eq!(world.connect("lobby", "").unwrap_err(), Failure::invalid("no name"));
    let denied = world.as_caller("token:eve").connect("lobby", "name=Eve");
    assert_eq!(denied.unwrap_err(), Failure::failed("not authorized to connect"));
    assert!(ada.received().is_empty());
    assert_eq!(world.object("lobby").names(), Ok(vec![Some("Ada".into()), Some("Bob".into())]));
    assert_eq!(world.object("other").names(), Ok(vec![]));
}

#[test]
fn close_hook_runs_once_with_the_data() {
    let (world, ada, bob) = lobby();
    ada.close();
    ada.close();
    assert_eq!(bob.received(), ["Ada left"]);
    assert_eq!(world.object("lobby").names(), Ok(vec![Some("Bob".into())]));
}

#[test]
fn failed_hook_closes_the_socket() {
    let (_, ada, bob) = lobby();
    assert_eq!(ada.send("fail"), Err(Failure::conflict("as asked")));
    assert_eq!(ada.closed(), Some((1008, "as asked".into())));
    assert_eq!(bob.received(), ["Ada left"]);
}

#[test]
fn object_closes_a_socket_after_its_messages() {
    let (world, ada, bob) = lobby();
    let room = world.object("lobby");
    assert!(room.kick(bob.id(), 1006).is_err());
    assert_eq!(bob.closed(), None);
    room.kick(bob.id(), 4000).unwrap();
    assert_eq!(bob.received(), ["bye"]);
    assert_eq!(bob.closed(), Some((4000, "kicked out".into())));
    assert_eq!(ada.received(), ["Bob left"]);
    assert_eq!(room.kick(bob.id(), 4000), Err(Failure::not_found("no such socket")));
}

#[test]
fn erasure_closes_sockets_without_hooks() {
    let (world, ada, _) = lobby();
    world.object("lobby").destroy().unwrap();
    assert_eq!(ada.closed().map(|(code, _)| code), Some(1012));
    assert!(ada.received().is_empty());
}
