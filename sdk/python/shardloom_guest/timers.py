"""Calls that the workload makes to itself, later.

    from shardloom_guest import timers

    timers.set("release", "release", after=600)

A timer belongs to the call's key, and has a name there. When it is due, the handler is called with its method and body, for the
same key: once in effect, whatever fails meanwhile. Such a call has the header `shardloom-from`. Like what is written to the state,
timers are set and cancelled only if the call replies.

By the import of this module the build knows that the component needs the interface.
"""

from shardloom_timers import Timer, Timers

from .failure import Failed, Invalid

__all__ = ["Timer", "all", "cancel", "repeat", "set"]

_timers = Timers(invalid=Invalid, failed=Failed)
set = _timers.set
repeat = _timers.repeat
cancel = _timers.cancel
all = _timers.all
