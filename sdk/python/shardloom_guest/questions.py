"""Asks other objects, and waits for their answers.

    from shardloom_guest import questions

    balance = int(questions.ask("bob", "balance"))
    price = questions.ask("tea", "price", workload="catalog")

Whoever answers may neither write, send, publish nor ask; `request.asker` tells it who asks. The call's transaction does not cover
the answer: the object may change before the call ends. An object that asks itself answers as it was before the call.

By the import of this module the build knows that the component needs the interface.
"""

from shardloom_questions import Code, Questions

from .failure import Failed

__all__ = ["AskError", "ask"]


class AskError(Failed):
    """A question has no answer. A handler that catches it goes on; otherwise it refuses the call."""

    def __init__(self, text: str, code: Code, words: str) -> None:
        super().__init__(text)
        #: `invalid`, `refused`, `declined` or `failed`.
        self.code = code
        #: Why: the object's own words where it has declined, and else the host's.
        self.words = words


ask = Questions(AskError).ask
