"""Requests that the workload makes to itself, later.

    from shardloom_http import timers

    timers.set("release", "/12A/release", after=600)

A timer belongs to the request's key, and has a name there. When it is due, its path gets a POST with its body, for the same key: once
in effect, whatever fails meanwhile. Such a request has the header `shardloom-from`. From status 400 on nothing of it remains: below
500 the timer is set aside, from there on it is tried again. What is not taken is an HttpError of status 500, with the host's words.

A component that sets timers runs on Shardloom alone.
"""

from functools import partial

from shardloom_timers import Timer, Timers

from .error import HttpError

__all__ = ["Timer", "all", "cancel", "repeat", "set"]

_timers = Timers(invalid=partial(HttpError, 500), failed=partial(HttpError, 500))
set = _timers.set
repeat = _timers.repeat
cancel = _timers.cancel
all = _timers.all
