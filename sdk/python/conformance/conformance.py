"""The conformance guest in Python; ../../CONFORMANCE.md says what each method does."""

import asyncio
import re
from collections.abc import Callable
from datetime import timedelta

import conformance_sql
from shardloom_guest import (
    Conflict,
    Failed,
    Failure,
    Invalid,
    NotFound,
    Reply,
    Request,
    aiofetch,
    config,
    feed,
    json_reply,
    log,
    messages,
    methods,
    place,
    questions,
    reply,
    state,
    timers,
)
from shardloom_guest.erasure import erase


def echo(request: Request) -> Reply:
    return reply(request.body, request.headers)


def put(request: Request) -> None:
    state.set(request.key, request.body)


def get(request: Request) -> bytes:
    value = state.get(request.key)
    if value is None:
        raise NotFound("nothing is kept under this key")
    return value


def delete(request: Request) -> None:
    state.delete(request.key)


def scan(request: Request) -> Reply:
    return json_reply([row.key_text() for row in state.scan(prefix=request.body)])


def last(request: Request) -> bytes:
    return b"".join(row.value for row in state.scan(prefix=request.body, reverse=True, limit=3))


def rollback(request: Request) -> None:
    state.set(request.key, request.body)
    raise Failed("rolled back")


def refuse(failure: type[Failure]):
    def answer(request: Request) -> None:
        raise failure(request.text())

    return answer


def large(request: Request) -> bytes:
    return b"x" * decimal(request)


def tell_place(request: Request) -> Reply:
    here = place()
    names = ["shard", "shard_count", "epoch", "node", "workload", "version"]
    return json_reply({name: getattr(here, name) for name in names})


def tell_config(request: Request) -> str:
    value = config(request.text())
    if value is None:
        raise NotFound("there is no such setting")
    return value


def later(request: Request) -> None:
    timers.set("later", "put", after=timedelta(milliseconds=decimal(request)), body="fired")


def repeat(request: Request) -> None:
    timers.repeat("later", "put", every="1 second", first="00:00", zone=request.text(), body="fired")


def tell_timers(_: Request) -> Reply:
    return json_reply([timer.name for timer in timers.all()])


def cancel(_: Request) -> str:
    return "true" if timers.cancel("later") else "false"


def send(request: Request) -> None:
    messages.send(f"{request.key}-sent", "put", request.body)


def ask(request: Request) -> bytes:
    try:
        return questions.ask(request.text(), "get")
    except questions.AskError as error:
        raise Failed(f"{error.code}: {error.words}") from None


def view(request: Request) -> Reply:
    return reply(state.get(request.key) or b"", {"shardloom-feed": "*"})


def publish(request: Request) -> None:
    data = request.text()
    feed.hint("soon", data)
    state.set(request.key, data)
    feed.publish("put", data)
    feed.recheck("*")


def publish_binary(request: Request) -> None:
    feed.hint("soon", request.body)
    feed.publish("put", request.body)


def socket(request: Request) -> Reply:
    text = f"{request.frame or 'none'} {request.param('name') or ''}"
    return reply(text, {"shardloom-feed": "*"})


async def fetch(request: Request) -> bytes:
    state.set(request.key, "before")
    response = await aiofetch.post(request.text(), body=b"ping", headers={"x-mine": "sent"}, stream=True)
    body = b""
    async for chunk in response:
        feed.hint("chunk", chunk)
        body += chunk
    state.set(f"{request.key}/after", body)
    if response.status != 200:
        raise Failed(f"status {response.status}")
    return f"{response.header('x-theirs')} ".encode() + body


async def sleep(request: Request) -> None:
    await asyncio.sleep(decimal(request) / 1000)


def log_body(request: Request) -> None:
    log.info(request.text(), "conformance")


def trap(request: Request) -> None:
    raise RuntimeError("as asked")


def spin(request: Request) -> None:
    while True:
        pass


def alloc(request: Request) -> None:
    size = max(decimal(request), 1)
    kept = []
    while True:
        kept.append(bytearray(size))


def decimal(request: Request) -> int:
    body = request.text()
    if not re.fullmatch("[0-9]{1,9}", body):
        raise Invalid("the body must be a decimal below 10^9")
    return int(body)


def sql_method(method: Callable[[str], str]) -> Callable[[Request], str]:
    return lambda request: conformance_sql.run(method, request.text(), Failed)


def sql_rollback(request: Request) -> None:
    sql_method(conformance_sql.insert)(request)
    raise Failed("rolled back")


Handler = methods(
    {
        "echo": echo,
        "put": put,
        "get": get,
        "delete": delete,
        "scan": scan,
        "last": last,
        "rollback": rollback,
        "invalid": refuse(Invalid),
        "not-found": refuse(NotFound),
        "conflict": refuse(Conflict),
        "failed": refuse(Failed),
        "large": large,
        "place": tell_place,
        "config": tell_config,
        "later": later,
        "repeat": repeat,
        "timers": tell_timers,
        "cancel": cancel,
        "erase": lambda _: erase(),
        "send": send,
        "ask": ask,
        "view": view,
        "publish": publish,
        "publish-binary": publish_binary,
        "socket": socket,
        "fetch": fetch,
        "sleep": sleep,
        "sql": sql_method(conformance_sql.first_value),
        "sql-copy": sql_method(conformance_sql.copy),
        "sql-insert": sql_method(conformance_sql.insert),
        "sql-rollback": sql_rollback,
        "log": log_body,
        "trap": trap,
        "spin": spin,
        "alloc": alloc,
    }
)
