"""What test_flask.py serves, in tests and on a node: carts, by Flask."""

import os
from collections.abc import Iterator
from typing import Any

from flask import (
    Flask,
    Response,
    abort,
    flash,
    redirect,
    render_template,
    request,
    session,
    url_for,
)

from shardloom_http import Bucket, at_start, wsgi

app = Flask(__name__)


@at_start
def configure() -> None:
    app.secret_key = os.environ["SECRET_KEY"]


@app.get("/<owner>/")
def cart(owner: str) -> str:
    kept = Bucket(f"cart/{owner}")
    items = list(kept.keys())
    return render_template("cart.html", owner=owner, items={item: kept.get_json(item) for item in items})


@app.post("/<owner>/")
def add(owner: str) -> Any:
    Bucket(f"cart/{owner}").increment(request.form["item"])
    flash("added")
    return redirect(url_for("cart", owner=owner), 303)


@app.put("/<owner>/<item>")
def put(owner: str, item: str) -> dict[str, int]:
    count = request.get_json()["count"]
    if count < 0:
        abort(422, "no count is below zero")
    Bucket(f"cart/{owner}").set_json(item, count)
    return {item: count, "each": 12 // count}


@app.post("/<owner>/list")
def upload(owner: str) -> Response:
    lines = request.files["list"].read().splitlines()

    def rows() -> Iterator[bytes]:
        for line in lines:
            yield b"%s,%s\n" % (owner.encode(), line)

    return Response(rows(), mimetype="text/csv")


@app.get("/<owner>/visits")
def visits(owner: str) -> str:
    session[owner] = session.get(owner, 0) + 1
    return str(session[owner])


@app.get("/<owner>/wrong")
def wrong(owner: str) -> str:
    return render_template("wrong.html", owner=owner)


IncomingHandler = wsgi(app)
