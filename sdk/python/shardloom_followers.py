"""Feeds as both styles of guests have them; each says for itself what it raises."""

from __future__ import annotations

from collections.abc import Callable

from componentize_py_types import Err
from shardloom_text import bytes_of
from wit_world.imports import binary_feed
from wit_world.imports import feed as host


class Feed:
    """The followers of the call's object.

    What is too large is raised as `invalid`, everything else that is not told as `failed`.
    """

    def __init__(self, invalid: Callable[[str], Exception], failed: Callable[[str], Exception]) -> None:
        self._invalid = invalid
        self._failed = failed

    def publish(self, topic: str, data: str | bytes) -> None:
        """Tells followers an event, once the call is committed. They get it once, and in order.

        A topic has 1 to 128 bytes, and no comma, space or control character; `state`, `open`, `error` and `*` are taken.
        Bytes are sent as a binary event.
        """
        self._send(host.publish, binary_feed.publish, topic, data)

    def hint(self, topic: str, data: str | bytes) -> None:
        """Tells followers at once, whatever becomes of the call. Nothing is kept: a hint may be missing, or come twice."""
        self._send(host.hint, binary_feed.hint, topic, data)

    def recheck(self, topic: str) -> None:
        """Has the question of each follower with this topic asked again, once the call is committed; `*` means all followers.

        Until the answer lets them go on, they get nothing more.
        """
        self._tell(host.recheck, topic)

    def _send(self, text: Callable[..., None], binary: Callable[..., None], topic: str, data: str | bytes) -> None:
        if isinstance(data, str):
            self._tell(text, topic, data)
        else:
            self._tell(binary, topic, bytes_of(data))

    def _tell(self, tell: Callable[..., None], topic: str, *data: str | bytes) -> None:
        if not isinstance(topic, str):
            raise TypeError(f"the topic must be a string, got {type(topic).__name__}")
        try:
            tell(topic, *data)
        except Err as refused:
            refusal = self._invalid if isinstance(refused.value, host.FeedError_TooLarge) else self._failed
            raise refusal(refused.value.value) from None
