"""The functions of `fetch` as coroutines, for `async def` handlers.

    from shardloom_guest import aiofetch

    tea, milk = await asyncio.gather(aiofetch.get(tea_url), aiofetch.get(milk_url))
    async for chunk in await aiofetch.post(model_url, json=prompt, stream=True):
        feed.hint("token", chunk)
"""

from __future__ import annotations

from functools import partial

from shardloom_event_loop import wait_until_ready
from shardloom_wasi_http.client import AsyncClient

from .fetch import FetchError, Reply

__all__ = ["FetchError", "Reply", "delete", "get", "head", "patch", "post", "put", "request"]

request = AsyncClient(FetchError, wait_until_ready).request
get = partial(request, "GET")
head = partial(request, "HEAD")
post = partial(request, "POST")
put = partial(request, "PUT")
patch = partial(request, "PATCH")
delete = partial(request, "DELETE")
