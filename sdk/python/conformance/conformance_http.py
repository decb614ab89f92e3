"""The conformance guest of wasi:http in Python; ../../CONFORMANCE.md says what each method does."""

import json
import re
from collections.abc import Callable
from datetime import timedelta
from urllib.parse import quote

import conformance_sql
from shardloom_http import (
    Bucket,
    HttpError,
    Request,
    Response,
    config,
    feed,
    json_response,
    log,
    messages,
    questions,
    serve,
    timers,
)
from shardloom_http.erasure import erase as erase_object
from shardloom_http.where import place

kept = Bucket("kept")


def echo(request: Request, _: str) -> Response:
    return Response(request.body, headers=[pair for pair in request.headers if pair[0].startswith("x-")])


def put(request: Request, key: str) -> str:
    kept.set(key, request.body)
    return ""


def get(_: Request, key: str) -> bytes:
    value = kept.get(key)
    if value is None:
        raise HttpError(404, "nothing is kept under this key")
    return value


def delete(_: Request, key: str) -> str:
    kept.delete(key)
    return ""


def scan(request: Request, _: str) -> Response:
    prefix = request.text()
    return json_response([key for key in kept.keys() if key.startswith(prefix)])


def last(request: Request, _: str) -> str:
    return "".join(row.text() for row in kept.scan(prefix=request.text(), reverse=True, limit=3))


def rollback(request: Request, key: str) -> None:
    kept.set(key, request.body)
    raise HttpError(500, "rolled back")


def refuse(status: int):
    def answer(request: Request, _: str) -> None:
        raise HttpError(status, request.text())

    return answer


def large(request: Request, _: str) -> bytes:
    return b"x" * decimal(request)


def tell_place(_request: Request, _key: str) -> Response:
    here = place()
    names = ["shard", "shard_count", "epoch", "node", "workload", "version"]
    return json_response({name: getattr(here, name) for name in names})


def tell_config(request: Request, _: str) -> str:
    value = config(request.text())
    if value is None:
        raise HttpError(404, "there is no such setting")
    return value


def later(request: Request, key: str) -> str:
    after = timedelta(milliseconds=decimal(request))
    timers.set("later", f"/{quote(key, safe='')}/put", after=after, body="fired")
    return ""


def repeat(request: Request, key: str) -> str:
    path = f"/{quote(key, safe='')}/put"
    timers.repeat("later", path, every="1 second", first="00:00", zone=request.text(), body="fired")
    return ""


def tell_timers(_request: Request, _key: str) -> Response:
    return json_response([timer.name for timer in timers.all()])


def cancel(_request: Request, _key: str) -> str:
    return "true" if timers.cancel("later") else "false"


def erase(_request: Request, _key: str) -> str:
    erase_object()
    return ""


def send(request: Request, key: str) -> str:
    to = f"{key}-sent"
    messages.send(to, f"/{quote(to, safe='')}/put", request.body)
    return ""


def ask(request: Request, _: str) -> bytes:
    other = request.text()
    try:
        return questions.ask(other, f"/{quote(other, safe='')}/get")
    except questions.AskError as error:
        raise HttpError(422, f"{error.code}: {error.words}") from None


def view(_: Request, key: str) -> Response:
    return Response(kept.get(key) or b"", headers={"shardloom-feed": "*"})


def publish(request: Request, key: str) -> str:
    data = request.text()
    feed.hint("soon", data)
    kept.set(key, data)
    feed.publish("put", data)
    feed.recheck("*")
    return ""


def log_body(request: Request, _: str) -> str:
    log.info(request.text(), "conformance")
    return ""


def trap(_request: Request, _key: str) -> None:
    raise RuntimeError("as asked")


def spin(_request: Request, _key: str) -> None:
    while True:
        pass


def alloc(request: Request, _: str) -> None:
    size = max(decimal(request), 1)
    taken = []
    while True:
        taken.append(bytearray(size))


def decimal(request: Request) -> int:
    body = request.text()
    if not re.fullmatch("[0-9]{1,9}", body):
        raise HttpError(400, "the body must be a decimal below 10^9")
    return int(body)


def sql_method(method: Callable[[str], str]) -> Callable[[Request, str], str]:
    return lambda request, _: conformance_sql.run(method, request.text(), lambda message: HttpError(422, message))


def sql_rollback(request: Request, key: str) -> None:
    sql_method(conformance_sql.insert)(request, key)
    raise HttpError(500, "rolled back")


METHODS = {
    "echo": echo,
    "put": put,
    "get": get,
    "delete": delete,
    "scan": scan,
    "last": last,
    "rollback": rollback,
    "invalid": refuse(400),
    "not-found": refuse(404),
    "conflict": refuse(409),
    "failed": refuse(422),
    "large": large,
    "place": tell_place,
    "config": tell_config,
    "later": later,
    "repeat": repeat,
    "timers": tell_timers,
    "cancel": cancel,
    "erase": erase,
    "send": send,
    "ask": ask,
    "view": view,
    "publish": publish,
    "sql": sql_method(conformance_sql.first_value),
    "sql-copy": sql_method(conformance_sql.copy),
    "sql-insert": sql_method(conformance_sql.insert),
    "sql-rollback": sql_rollback,
    "log": log_body,
    "trap": trap,
    "spin": spin,
    "alloc": alloc,
}


def answer(request: Request) -> Response | str | bytes | None:
    key, method, *_ = [*request.segments, "", ""]
    if method not in METHODS:
        raise HttpError(400, f"there is no method {json.dumps(method, ensure_ascii=False)}")
    return METHODS[method](request, key)


IncomingHandler = serve(answer)
