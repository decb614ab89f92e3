"""Asks other objects, and waits for their answers.

    from shardloom_http import questions

    balance = int(questions.ask("bob", "/bob/balance"))
    price = questions.ask("tea", "/tea/price", workload="catalog")

The path gets a GET, for that key. Whoever answers may neither write, send, publish nor ask; `request.asker` tells it who asks. A
status from 300 to 499 declines the question. The request's transaction does not cover the answer.

A component that asks runs on Shardloom alone.
"""

from shardloom_questions import Code, Questions

from .error import HttpError

__all__ = ["AskError", "ask"]


class AskError(HttpError):
    """A question has no answer. A handler that catches it goes on; otherwise it is a response of status 500."""

    def __init__(self, text: str, code: Code, words: str) -> None:
        super().__init__(500, text)
        #: `invalid`, `refused`, `declined` or `failed`.
        self.code = code
        #: Why: the object's own words where it has declined, and else the host's.
        self.words = words


ask = Questions(AskError).ask
