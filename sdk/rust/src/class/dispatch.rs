//! Routes a request to a method or socket hook, and enforces access.

use std::any::Any;

use super::arguments::Arguments;
use super::context::Context;
use super::{Class, Hook, Method, MethodKind};
use crate::call::QUERY_HEADER;
use crate::sender::HEADER;
use crate::socket::PARAMS_HEADER;
use crate::{Call, Failure, Reply, State};

pub(crate) const HOOK_HEADER: &str = "shardloom-socket";
pub(crate) const INTERRUPT_HEADER: &str = "shardloom-interrupt";
pub(crate) const RESIDENT_HEADER: &str = "shardloom-resident";

/// The name that `authorize` receives for a socket connection.
const CONNECT: &str = "on_connect";

/// The [`Handler`](crate::Handler) of a class.
///
/// # Errors
/// Returns the method's failure, `invalid` for an unknown method or wrong arguments, and `failed` if
/// `authorize` returns false.
pub fn handle<C: Class>(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    dispatch::<C>(call, state).map_err(|rejection| rejection.failure)
}

/// Like [`handle`], but starts the message of a failure with its code, which the node removes.
pub fn handle_with_codes<C: Class>(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    dispatch::<C>(call, state).map_err(|Rejection { code, mut failure }| {
        let (Failure::Invalid(text)
        | Failure::NotFound(text)
        | Failure::Conflict(text)
        | Failure::Failed(text)) = &mut failure;
        // Other messages of a method need no code, because a node cannot mistake them for a rejection.
        let is_ambiguous = text.starts_with("[shardloom:")
            || text.starts_with("not authorized to ")
            || text.contains(" method \"");
        if code != "method" || is_ambiguous {
            text.insert_str(0, &format!("[shardloom:{code}] "));
        }
        failure
    })
}

/// A failure, and the code that tells the node whether a method has run.
struct Rejection {
    code: &'static str,
    failure: Failure,
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Rejection {
        Rejection { code: "method", failure }
    }
}

fn dispatch<C: Class>(call: &Call, state: &mut State) -> Result<Reply, Rejection> {
    let is_resident = call.header(RESIDENT_HEADER) == Some("true");
    // A method or hook that fails empties the slot, because the object's fields may reflect writes that were
    // rolled back.
    let cached = if is_resident { swap_resident(call, None) } else { None };
    let mut slot = cached.and_then(|object| object.downcast::<C>().ok()).map(|object| *object);
    let was_cached = slot.is_some();
    let cx = &mut Context::new(call, state);
    let reply = match call.header(HOOK_HEADER) {
        Some(hook) if call.method().is_empty() => run_hook(&mut slot, cx, hook),
        _ => run_method(&mut slot, cx),
    };
    if let Some(object) = slot.filter(|_| is_resident && (reply.is_ok() || was_cached)) {
        swap_resident(call, Some(Box::new(object)));
    }
    reply
}

/// Returns the object, and constructs it on first use.
pub fn instance<'a, C: Class>(slot: &'a mut Option<C>, cx: &Context<'_, C>) -> Result<&'a mut C, Failure> {
    match slot {
        Some(object) => Ok(object),
        None => Ok(slot.insert(C::__create(cx)?)),
    }
}

/// Returns whether the node only wants to know if an interrupting call would be accepted.
pub fn is_interrupt_check(call: &Call) -> bool {
    call.header(INTERRUPT_HEADER) == Some("check")
}

fn run_method<C: Class>(slot: &mut Option<C>, cx: &mut Context<'_, C>) -> Result<Reply, Rejection> {
    let call = cx.call;
    if call.method().is_empty()
        && call.header(QUERY_HEADER) == Some("true")
        && call.header("accept") == Some("text/event-stream")
    {
        // A browser hides why a handshake failed, so the client repeats it as a subscription.
        return run_hook(slot, cx, "authorize").map(|_| Reply::empty().header("shardloom-feed", "$socket"));
    }
    let method =
        find_method(C::METHODS, call).map_err(|failure| Rejection { code: "unknown-method", failure })?;
    if !matches!(origin(call), "timer" | "message" | "question") {
        authorize(slot, cx, method.name)?;
    }
    // A subscription has no body.
    let is_subscription = method.kind == MethodKind::Query && call.body().is_empty();
    let parameter = is_subscription.then(|| call.param("args")).flatten();
    let text = parameter.as_ref().map_or(call.body(), String::as_bytes);
    let reply =
        C::__invoke(slot, cx, &mut Arguments::new(method.name, text)).inspect_err(|_| *slot = None)?;
    Ok(if method.events.is_empty() { reply } else { reply.header("shardloom-feed", method.events) })
}

/// Returns the method that a request may run. To a client, an internal method looks like a missing one.
fn find_method<'a>(methods: &'a [Method], call: &Call) -> Result<&'a Method, Failure> {
    let is_public = |method: &&Method| method.kind != MethodKind::Internal;
    let method = methods.iter().find(|method| method.name == call.method());
    let Some(method) =
        method.filter(|method| is_public(method) || matches!(origin(call), "timer" | "message"))
    else {
        let names: Vec<&str> = methods.iter().filter(is_public).map(|method| method.name).collect();
        return Err(call.no_such_method(&names));
    };
    if call.header(QUERY_HEADER) == Some("true")
        && !is_interrupt_check(call)
        && method.kind != MethodKind::Query
    {
        let name = method.name;
        return Err(Failure::Invalid(format!(
            "{name} is not a query: send it as a call (POST), or mark it with #[query]"
        )));
    }
    Ok(method)
}

fn run_hook<C: Class>(slot: &mut Option<C>, cx: &mut Context<'_, C>, hook: &str) -> Result<Reply, Rejection> {
    let call = cx.call;
    let hook = match hook {
        // A socket can outlive the version that accepted it.
        "close" if !C::HAS_SOCKET_HOOKS => return Ok(Reply::empty()),
        _ if !C::HAS_SOCKET_HOOKS => {
            let message = "this class does not accept WebSockets: add on_connect, on_message or on_close";
            return Err(Failure::invalid(message).into());
        }
        "authorize" => {
            return authorize(slot, cx, CONNECT).map(|()| Reply::empty().header(HOOK_HEADER, "hooks"));
        }
        "connect" => authorize(slot, cx, CONNECT).map(|()| Hook::Connect)?,
        "message" => Hook::Message,
        "close" => Hook::Close,
        other => return Err(Failure::Invalid(format!("unknown socket hook: {other}")).into()),
    };
    let id = call.header(HEADER).and_then(|from| from.strip_prefix("socket ")).unwrap_or_default();
    let attachment = if hook == Hook::Close { call.body() } else { &[] };
    let socket = cx.sockets().for_hook(id, attachment, call.header(PARAMS_HEADER).unwrap_or_default());
    Ok(C::__hook(slot, cx, hook, &socket).inspect_err(|_| *slot = None)?)
}

fn authorize<C: Class>(slot: &mut Option<C>, cx: &Context<'_, C>, method: &str) -> Result<(), Rejection> {
    let message = match C::__authorize(slot, cx, method)? {
        true => return Ok(()),
        false if method == CONNECT => "not authorized to connect".to_owned(),
        false => format!("not authorized to call {method}"),
    };
    Err(Rejection { code: "denied", failure: Failure::Failed(message) })
}

/// Returns the first word of `shardloom-from`, which is empty for a client.
fn origin(call: &Call) -> &str {
    call.header(HEADER).and_then(|from| from.split(' ').next()).unwrap_or_default()
}

/// Replaces the resident object. The node gives each one an instance of its own, so a component holds only
/// one.
#[cfg(target_arch = "wasm32")]
fn swap_resident(_: &Call, object: Option<Box<dyn Any>>) -> Option<Box<dyn Any>> {
    use std::cell::Cell;

    thread_local!(static RESIDENT: Cell<Option<Box<dyn Any>>> = const { Cell::new(None) });
    RESIDENT.replace(object)
}

#[cfg(not(target_arch = "wasm32"))]
fn swap_resident(call: &Call, object: Option<Box<dyn Any>>) -> Option<Box<dyn Any>> {
    call.host.swap_resident(call.key(), object)
}
