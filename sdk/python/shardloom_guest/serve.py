"""Makes the component's export."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping

from componentize_py_types import Err
from wit_world.exports import handler

import shardloom_log as log
from shardloom_call import Call
from shardloom_preload import preload
from shardloom_start import begin

from .failure import Failure, Invalid
from .request import Reply, Request, reply, text_reply

#: What a function that answers may return.
Result = Reply | str | bytes | None
Answer = Result | Awaitable[Result]

#: Functions that run at the end of each call.
call_cleanups: list[Callable[[], None]] = []


def serve(answer: Callable[[Request], Answer]) -> type:
    """Makes it of a function from request to reply: `Handler = serve(answer)`.

    The function may also return text, bytes, or nothing. A Failure that it raises refuses the request; any other exception
    is logged and traps. It may be an `async def` function.
    """

    preload()

    class Handler:
        def handle(self, request: handler.Request) -> handler.Reply:
            try:
                begin()
                asked = Request(request.key, request.method, request.headers, request.body)
                with Call():
                    answered = _replied(_awaited(answer(asked)))
            except Failure as failure:
                raise Err(failure.case(str(failure))) from None
            except Exception as error:
                log.end_by(error)
                raise
            finally:
                for cleanup in call_cleanups:
                    cleanup()
            return handler.Reply(answered.headers, answered.body)

    return Handler


def methods(table: Mapping[str, Callable[[Request], Answer]]) -> type:
    """The same of functions by the request's method; another method is invalid."""
    names = ", ".join(table)

    def answer(request: Request) -> Answer:
        if request.method not in table:
            asked = json.dumps(request.method, ensure_ascii=False)
            raise Invalid(f"there is no method {asked}: {names}")
        return table[request.method](request)

    return serve(answer)


def _awaited(answer: Answer) -> Result:
    if not isinstance(answer, Awaitable):
        return answer
    # asyncio adds 1 MB, so the build includes it only for projects with async code.
    from shardloom_event_loop import run

    return run(answer)


def _replied(result: Result) -> Reply:
    if isinstance(result, Reply):
        return result
    if result is None:
        return reply()
    if isinstance(result, str):
        return text_reply(result)
    if isinstance(result, bytes):
        return reply(result)
    raise TypeError(f"a handler must return a reply, str, bytes or None, got {type(result).__name__}")
