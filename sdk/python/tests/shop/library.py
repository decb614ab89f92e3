"""What test_flask.py asks beside the shop: what Python's standard library says, at the top of a file and in a call."""

import locale
import os
import random
import time
import uuid
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal, getcontext
from importlib import import_module
from pathlib import Path
from zoneinfo import ZoneInfo, available_timezones

import blog
from shop import IncomingHandler, app
from werkzeug.middleware.dispatcher import DispatcherMiddleware

__all__ = ["IncomingHandler"]

vars(app)["wsgi_app"] = DispatcherMiddleware(app.wsgi_app, {"/blog": blog.application})

os.environ.setdefault("SHOP_COLOUR", "teal")
getcontext().prec = 6
DICE, LOADED_DICE = random.Random(), random.Random(1)


def fraction() -> object:
    from fractions import Fraction

    return Fraction(2, 4)


def german() -> object:
    try:
        return locale.setlocale(locale.LC_ALL, "de_DE.UTF-8")
    except locale.Error as error:
        return error


ANSWERS: dict[str, Callable[[], object]] = {
    "variables": lambda: sorted(os.environ.items()),
    "dice": lambda: DICE.random(),
    "shared-dice": lambda: random.random(),
    "loaded-dice": lambda: LOADED_DICE.getstate() == random.Random(1).getstate(),
    "local-time": lambda: (datetime.fromtimestamp(0).isoformat(), time.strftime("%Z")),
    "zone": lambda: datetime.fromtimestamp(1_750_000_000, ZoneInfo("Europe/Berlin")).strftime("%H:%M %Z"),
    "zones": lambda: "Asia/Tokyo" in available_timezones(),
    "decimal": lambda: Decimal(1) / 3,
    "locale": german,
    "import": fraction,
    "computed-import": lambda: import_module("prices.tea").PRICE,
    "pythons-import": lambda: uuid.uuid5(uuid.NAMESPACE_DNS, "python.org"),
    "file": lambda: Path(__file__).with_name("static").joinpath("shop.css").read_text(),
}


@app.get("/library/says/<what>")
def says(what: str) -> str:
    return str(ANSWERS[what]())
