//! Decodes guest import requests and applies them to the current call.

use anyhow::bail;
use shardloom_objects::calendar::CalendarSpec;
use shardloom_objects::call::{TimerSpec, key_space};
use shardloom_objects::key_layout::KeySpace;
use shardloom_objects::limits::Rejection;
use shardloom_objects::test_host::TestCall;
use shardloom_objects::timers::TimerName;
use shardloom_objects::transaction::Transaction;

use super::codec::{LineBuilder, LineReader};

/// Executes an import that needs only the call and the time. A [`Rejection`] error is meant for the guest.
pub(super) fn execute_import(
    name: &str,
    mut args: LineReader<'_>,
    call: &mut TestCall,
    now: u64,
) -> anyhow::Result<LineBuilder> {
    let TestCall { key, transaction: state, .. } = call;
    let reply = LineBuilder::ok();
    Ok(match name {
        "open" => read_space(&mut args).map(|_| reply)?,
        "get" => reply.optional_bytes(state.get(&read_space(&mut args)?, &args.bytes()?)?),
        "set" => state.set(&read_space(&mut args)?, &args.bytes()?, args.bytes()?)?.map(|()| reply)?,
        "set-for" => {
            let (into, key, value) = (args.optional::<String>()?, args.bytes()?, args.bytes()?);
            state
                .set_expiring(into.as_deref(), &key, value, now.saturating_add(args.next()?))?
                .map(|()| reply)?
        }
        "delete" => state.delete(&read_space(&mut args)?, &args.bytes()?)?.map(|()| reply)?,
        "scan" | "scan-range" => {
            let is_range = name == "scan-range";
            let space = if is_range { read_space(&mut args)? } else { KeySpace::plain() };
            let (start, end, limit) = (args.bytes()?, args.optional_bytes()?, args.next()?);
            let is_reverse = is_range && args.next::<bool>()?;
            let scan = if is_reverse { Transaction::scan_reverse } else { Transaction::scan };
            let page = scan(state, &space, &start, end.as_deref(), limit)?;
            page.rows.into_iter().fold(reply, |reply, (key, value)| reply.bytes(key).bytes(value))
        }
        "keys" => {
            let page = state.keys(&read_space(&mut args)?, args.optional::<String>()?.as_deref())?;
            page.keys.iter().fold(reply.optional(page.keys.last().filter(|_| page.more)), LineBuilder::text)
        }
        "add" => {
            let (bucket, key, delta) = (read_space(&mut args)?, args.next::<String>()?, args.next()?);
            reply.text(state.add(&bucket, &key, |number: i64| number.checked_add(delta))??)
        }
        "set-timer" => {
            let (name, due): (String, _) = (args.next()?, read_due(&mut args)?);
            let (method, body) = (args.next()?, args.bytes()?.into());
            state.set_timer(TimerName { key, name: &name }, due, now, method, body)?.map(|()| reply)?
        }
        "repeat-timer" => {
            let [name, interval, first, zone]: [String; 4] =
                [args.next()?, args.next()?, args.next()?, args.next()?];
            let due = TimerSpec::Calendar(CalendarSpec { every: &interval, first: &first, zone: &zone });
            let (method, body) = (args.next()?, args.bytes()?.into());
            state.set_timer(TimerName { key, name: &name }, due, now, method, body)?.map(|()| reply)?
        }
        "cancel-timer" => reply.text(state.cancel_timer(TimerName { key, name: &args.next::<String>()? })??),
        "erase" => state.erase(key)?.map(|()| reply)?,
        "discard" => state.discard()?.map(|()| reply)?,
        "socket-attachment" => reply.optional_bytes(state.socket_attachment(key, &args.next::<String>()?)?),
        "sockets" => {
            let page = state.sockets(key, args.optional::<String>()?.as_deref(), args.next()?)?;
            page.into_iter().fold(reply, |reply, (id, attachment)| reply.text(id).bytes(attachment))
        }
        "timers" => {
            let (other_key, last) = (args.optional::<String>()?, args.optional::<String>()?);
            let page = state.timers(other_key.as_deref().unwrap_or(key), last.as_deref(), args.next()?)?;
            page.into_iter().fold(reply, |reply, (name, timer)| {
                reply
                    .text(name)
                    .optional(timer.schedule.due)
                    .optional(timer.schedule.every)
                    .text(timer.method)
                    .bytes(timer.body)
            })
        }
        _ => {
            bail!("this build of shardloom does not support {name:?}; use the version that the SDK came with")
        }
    })
}

/// Encodes a rejection as a reply line for the guest.
pub(super) fn rejection_reply(rejection: &Rejection) -> LineBuilder {
    let kind = match rejection {
        Rejection::Invalid(_) => "invalid",
        Rejection::NotGranted(_) => "refused",
        Rejection::TooLarge(_) => "too-large",
        Rejection::Quota(_) | Rejection::ObjectQuota(_) => "quota-exceeded",
    };
    LineBuilder::new(kind).text(rejection)
}

/// Reads an optional bucket name. Without one, returns the plain key space.
fn read_space(args: &mut LineReader<'_>) -> anyhow::Result<KeySpace> {
    Ok(key_space(args.optional::<String>()?.as_deref())?)
}

fn read_due(args: &mut LineReader<'_>) -> anyhow::Result<TimerSpec<'static>> {
    Ok(match &*args.next::<String>()? {
        "after" => TimerSpec::After(args.next()?),
        "at" => TimerSpec::At(args.next()?),
        "every" => TimerSpec::Every(args.next()?),
        other => bail!("unknown timer schedule {other:?}"),
    })
}
