"""Makes the component's export: takes a request of wasi:http 0.2, and gives a response to the host."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import shardloom_log as log
from componentize_py_types import Err, Ok
from shardloom_call import Call
from shardloom_preload import preload
from shardloom_start import begin
from shardloom_text import bytes_of
from shardloom_wasi_http.waiting import block, run_blocking
from shardloom_wasi_http.wire import Parts, error_name, fields_of, headers_of, write
from wit_world.imports import types

from .error import ROLLBACK_HEADER, HttpError
from .message import Request, Response

#: What a function that answers may return.
Answer = Response | str | bytes | Iterator[str | bytes] | None


def serve(answer: Callable[[Request], Answer]) -> type:
    """Makes it of a function from request to response: `IncomingHandler = serve(answer)`.

    The function may also return text, bytes, an iterator of them, or nothing. An HttpError that it raises is a response; any other
    exception is logged and traps.
    """

    preload()

    class IncomingHandler:
        def handle(self, request: types.IncomingRequest, response_out: types.ResponseOutparam) -> None:
            call = Call()
            try:
                try:
                    begin()
                    with call:
                        response = _responded(answer(_receive(request)))
                except HttpError as error:
                    response = Response(f"{error}\n", error.status, {ROLLBACK_HEADER: "true"})
                with call:
                    _send(response, response_out)
            except Exception as error:
                log.end_by(error)
                raise

    return IncomingHandler


def _responded(result: Answer) -> Response:
    if isinstance(result, Response):
        # What a stream does before its first part is done before the response begins, so it can still be refused.
        result.body += bytes_of(next(result.stream, b""))
        return result
    if result is None:
        return Response(status=204)
    if isinstance(result, (str, bytes, Iterator)):
        return _responded(Response(result))
    raise TypeError(f"a handler must return a response, str, bytes or None, got {type(result).__name__}")


def _receive(incoming: types.IncomingRequest) -> Request:
    method = incoming.method()
    path, _, query = (incoming.path_with_query() or "/").partition("?")
    scheme = "https" if isinstance(incoming.scheme(), types.Scheme_Https) else "http"
    name = method.value if isinstance(method, types.Method_Other) else type(method).__name__.split("_")[1].upper()
    authority = incoming.authority() or ""
    return Request(name, path, query, headers_of(incoming), Parts(incoming, _broken_off), scheme, authority)


def _broken_off(why: types.ErrorCode) -> Exception:
    return ConnectionError(f"the request body was interrupted: {error_name(why)}")


def _send(response: Response, out: types.ResponseOutparam) -> None:
    outgoing = types.OutgoingResponse(fields_of(response.headers, "the response"))
    try:
        outgoing.set_status_code(response.status)
    except Err:
        raise ValueError(f"{response.status} is not a valid response status") from None
    body = outgoing.body()
    types.ResponseOutparam.set(out, Ok(outgoing))
    run_blocking(write(body, response.body, response.stream, block, block))
