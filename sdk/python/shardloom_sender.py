"""Whose message, question or socket a call is, as the host tells it."""

from __future__ import annotations

from dataclasses import dataclass
from urllib.parse import unquote

#: The header that says who calls, if that is no client.
HEADER = "shardloom-from"
#: The header that the node sets to `true` in every query.
QUERY_HEADER = "shardloom-query"
#: The header with the frame type of a WebSocket message or of its reply.
FRAME_HEADER = "shardloom-frame"
#: The header with the percent-encoded URL parameters of a feed or WebSocket.
PARAMS_HEADER = "shardloom-params"


@dataclass(frozen=True)
class Sender:
    """Who has sent a message."""

    workload: str
    #: It can be sent an answer.
    key: str

    @staticmethod
    def of(header: str | None) -> Sender | None:
        """Reads the header; None for any other call, that of a socket's message included."""
        match (header or "").split(" "):
            case ["message", workload, key]:
                return Sender(workload, unquote(key))
            case _:
                return None


@dataclass(frozen=True)
class Asker:
    """Whose handler asks a question. It has neither a workload nor a key where an admin asks all objects."""

    workload: str | None
    key: str | None

    @staticmethod
    def of(header: str | None) -> Asker | None:
        """Reads the header; None for any other call, a client's question included."""
        match (header or "").split(" "):
            case ["question", workload, key]:
                return Asker(workload, unquote(key))
            case ["question"]:
                return Asker(None, None)
            case _:
                return None


def socket_of(header: str | None) -> str | None:
    """The id of the socket that the header names."""
    kind, _, socket = (header or "").partition(" ")
    return socket if kind == "socket" else None
