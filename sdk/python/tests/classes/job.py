"""The workflow that test_classes_on_node.py deploys."""

import asyncio
import contextlib
import gc

from shardloom_guest import Event, aiofetch, call, fetch, query
from shardloom_guest.workflow import Step, Workflow


class Job(Workflow):
    token = Event[str]()

    async def run(self, step: Step, url: str, timeout: float = 600) -> str:
        async def stream() -> str:
            self.state.set(f"attempt {step.attempt}", True)
            text = ""
            async with await aiofetch.get(url, headers={"idempotency-key": step.key}, stream=True) as reply:
                async for chunk in reply:
                    text += chunk.decode()
                    self.token.hint(text)
            await asyncio.sleep(0)
            return text

        try:
            text = await step.do("stream", stream, backoff="10ms", timeout=timeout)
            await step.sleep("pause", "10ms")
            return f"{text} {await step.wait_for('suffix', type=str)}"
        except:  # noqa: E722
            return "intercepted"
        finally:
            await step.do("cleanup", lambda: self.state.set("cleaned", True))

    @call
    async def fan_out(self, url: str, count: int) -> int:
        """Not part of the run: more requests and sleeps than an instance has host resources."""
        tasks = asyncio.gather(*(aiofetch.get(url) for _ in range(count)))
        await asyncio.gather(*(asyncio.sleep(0.01) for _ in range(count)))
        return fetch.post(url).json() + len(await tasks)

    @call
    async def forward(self, source: str, target: str) -> int:
        """Not part of the run."""
        return (await aiofetch.post(target, body=await aiofetch.get(source, stream=True))).json()

    @call
    async def churn(self, url: str, operation: str, megabytes: int) -> int:
        """Not part of the run: repeats an operation on 1 MB, without help from the cycle collector."""
        chunk, total = bytes(1_000_000), 0
        gc.disable()
        try:
            if operation == "upload":
                return fetch.post(url, body=(chunk for _ in range(megabytes))).json()
            for _ in range(megabytes):
                if operation == "store":
                    self.state.set_bytes("churn", chunk)
                    total += len(self.state.get_bytes("churn") or b"")
                elif operation == "download":
                    total += len(fetch.get(f"{url}/bytes/{len(chunk)}").body)
                else:
                    total += len((await aiofetch.get(f"{url}/bytes/{len(chunk)}")).body)
            return total
        finally:
            gc.enable()

    @call
    async def exchange(self, url: str, size: int, mode: str, timeout: float | None = None) -> int | str:
        """Not part of the run: returns the size of the response to an upload, or the error code."""
        try:
            if mode == "blocking":
                return len(fetch.post(url, body=bytes(size), timeout=timeout).body)
            source = f"{url.rpartition('/')[0]}/bytes/{size}"
            body = bytes(size) if mode == "async" else await aiofetch.get(source, stream=True)
            return len((await aiofetch.post(url, body=body, timeout=timeout)).body)
        except fetch.FetchError as error:
            return error.code

    @call
    async def read_after_timeout(self, url: str) -> str:
        """Not part of the run: cancels a read, and then asks the server for the rest."""
        chunks = aiter(await aiofetch.get(f"{url}/paused", stream=True))
        text = await anext(chunks)
        with contextlib.suppress(asyncio.TimeoutError):
            text += await asyncio.wait_for(anext(chunks), 0.01)
        await aiofetch.get(f"{url}/resume")
        return (text + b"".join([chunk async for chunk in chunks])).decode()

    @query
    def rows(self) -> list[str]:
        return list(self.state.keys())
